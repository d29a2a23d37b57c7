package signatures

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// Media types of the payloads that cosign signs.
const (
	// SimpleSigning is the format of cosign 2, stored as the layers of a separate image tagged
	// sha256-DIGEST.sig.
	SimpleSigning = "application/vnd.dev.cosign.simplesigning.v1+json"
	// Statement is the format of cosign 3, stored in a Sigstore bundle that refers to the image.
	Statement = "application/vnd.in-toto+json"
)

const (
	// SignatureAnnotation is the annotation of a SimpleSigning layer that holds its signature, in base64.
	SignatureAnnotation = "dev.cosignproject.cosign/signature"
	// BundleType is the prefix of the media types of Sigstore bundles.
	BundleType = "application/vnd.dev.sigstore.bundle"
	// SignatureArtifact is the type of a manifest with layers of type SimpleSigning that refers to its image.
	SignatureArtifact = "application/vnd.dev.cosign.artifact.sig.v1+json"

	predicateAnnotation = "dev.sigstore.bundle.predicateType"
	simpleType          = "cosign container image signature"
	// signPredicate distinguishes an image signature from other statements by the same key, such as build
	// provenance or vulnerability reports, which do not authorize the image to run.
	signPredicate = "https://sigstore.dev/cosign/sign/v1"

	// maxSignature bounds the combined size of a payload and its signature, in bytes.
	maxSignature = 64 << 10
	// MostSignatures bounds the number of signatures considered per image.
	MostSignatures = 32
)

// IsAttestation reports whether the annotations of a bundle's manifest mark it as a statement other than a
// signature, such as an SBOM.
func IsAttestation(annotations map[string]string) bool {
	predicate := annotations[predicateAnnotation]
	return predicate != "" && predicate != signPredicate
}

// ParseBundle returns the signatures in a Sigstore bundle, or nil if it contains no in-toto statement.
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

// ParseSimple builds a signature from a SimpleSigning layer and its annotation.
func ParseSimple(payload []byte, annotation string) (*skepv1.ImageSignature, error) {
	signature, err := base64.StdEncoding.DecodeString(strings.TrimSpace(annotation))
	if err != nil || len(signature) == 0 {
		return nil, model.Errorf(model.Invalid, "the annotation %s is not a signature", SignatureAnnotation)
	}
	return &skepv1.ImageSignature{Type: SimpleSigning, Payload: payload, Signature: signature}, nil
}

// About reports whether a signature's payload refers to the image with the given digest. It does not verify
// the signature; SignedBy does.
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

// signed returns the bytes that the signature covers.
func signed(s *skepv1.ImageSignature) []byte {
	if s.GetType() != Statement {
		return s.GetPayload()
	}
	// Including the type and length prevents one kind of statement from being mistaken for another.
	return fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(s.GetType()), s.GetType(), len(s.GetPayload()), s.GetPayload())
}

// SignedBy returns the first of keys found to have signed the image with the given digest, or nil.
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
