package trust

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
)

// What cosign signs, by the media types of the payloads.
const (
	// SimpleSigning is what cosign 2 writes beside an image, as the layers of an image that has the tag
	// sha256-DIGEST.sig.
	SimpleSigning = "application/vnd.dev.cosign.simplesigning.v1+json"
	// Statement is what cosign 3 writes, within a Sigstore bundle that refers to the image.
	Statement = "application/vnd.in-toto+json"
)

const (
	// SignatureAnnotation is on a layer of type SimpleSigning and has its signature, in base64.
	SignatureAnnotation = "dev.cosignproject.cosign/signature"
	// BundleType begins the media types of Sigstore bundles.
	BundleType = "application/vnd.dev.sigstore.bundle"
	// SignatureArtifact is the type of a manifest with layers of type SimpleSigning that refers to its image.
	SignatureArtifact = "application/vnd.dev.cosign.artifact.sig.v1+json"

	predicateAnnotation = "dev.sigstore.bundle.predicateType"
	simpleType          = "cosign container image signature"
	// signPredicate tells a signature of an image from other statements by the same key, such as how the
	// image was built or which faults it has: these do not say that it may run.
	signPredicate = "https://sigstore.dev/cosign/sign/v1"

	// maxSignature bounds a payload with its signature.
	maxSignature = 64 << 10
	// MostSignatures bounds the signatures of one image that anybody looks at.
	MostSignatures = 32
)

// IsAttestation reports whether the annotations of a bundle's manifest say that it is another statement than a
// signature, such as an SBOM.
func IsAttestation(annotations map[string]string) bool {
	predicate := annotations[predicateAnnotation]
	return predicate != "" && predicate != signPredicate
}

// ParseBundle returns the signatures in a Sigstore bundle; none if it has something else.
func ParseBundle(data []byte) ([]*skepv1.ImageSignature, error) {
	var bundle struct {
		Envelope *struct {
			Payload     []byte `json:"payload"`
			PayloadType string `json:"payloadType"`
			Signatures  []struct {
				Signature []byte `json:"sig"`
			} `json:"signatures"`
		} `json:"dsseEnvelope"`
	}
	if err := json.Unmarshal(data, &bundle); err != nil {
		return nil, model.Wrap(model.Invalid, err, "read Sigstore bundle")
	}
	if bundle.Envelope == nil || bundle.Envelope.PayloadType != Statement {
		return nil, nil
	}
	var out []*skepv1.ImageSignature
	for _, s := range bundle.Envelope.Signatures {
		out = append(out, &skepv1.ImageSignature{Type: Statement, Payload: bundle.Envelope.Payload, Signature: s.Signature})
	}
	return out, nil
}

// ParseSimple makes a signature of a layer of type SimpleSigning and its annotation.
func ParseSimple(payload []byte, annotation string) (*skepv1.ImageSignature, error) {
	signature, err := base64.StdEncoding.DecodeString(strings.TrimSpace(annotation))
	if err != nil || len(signature) == 0 {
		return nil, model.Errorf(model.Invalid, "the annotation %s is no signature", SignatureAnnotation)
	}
	return &skepv1.ImageSignature{Type: SimpleSigning, Payload: payload, Signature: signature}, nil
}

// About reports whether a signature says that it is for the image of a digest. Whether that is true is seen
// by its key.
func About(s *skepv1.ImageSignature, digest string) bool {
	if digest == "" || len(s.GetPayload())+len(s.GetSignature()) > maxSignature {
		return false
	}
	switch s.GetType() {
	case SimpleSigning:
		var p struct {
			Critical struct {
				Type  string `json:"type"`
				Image struct {
					Digest string `json:"docker-manifest-digest"`
				} `json:"image"`
			} `json:"critical"`
		}
		return json.Unmarshal(s.GetPayload(), &p) == nil && p.Critical.Type == simpleType && p.Critical.Image.Digest == digest
	case Statement:
		var p struct {
			Predicate string `json:"predicateType"`
			Subject   []struct {
				Digest map[string]string `json:"digest"`
			} `json:"subject"`
		}
		if json.Unmarshal(s.GetPayload(), &p) != nil || p.Predicate != signPredicate {
			return false
		}
		algorithm, sum, _ := strings.Cut(digest, ":")
		for _, subject := range p.Subject {
			if sum != "" && subject.Digest[algorithm] == sum {
				return true
			}
		}
	}
	return false
}

// signed returns the bytes that the signature is of.
func signed(s *skepv1.ImageSignature) []byte {
	if s.GetType() != Statement {
		return s.GetPayload()
	}
	// The type and the length keep one kind of statement from passing for another.
	return fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(s.GetType()), s.GetType(), len(s.GetPayload()), s.GetPayload())
}

// SignedBy returns the first of some keys that signed the image of a digest, nil for none.
func SignedBy(keys []*skepv1.TrustedKey, digest string, list []*skepv1.ImageSignature) *skepv1.TrustedKey {
	for _, s := range list[:min(len(list), MostSignatures)] {
		if !About(s, digest) {
			continue
		}
		message := signed(s)
		for _, k := range keys {
			if verifies(k, message, s.GetSignature()) {
				return k
			}
		}
	}
	return nil
}
