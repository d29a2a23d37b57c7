package signatures

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
)

// minRSA is the minimum RSA key size, in bits.
const minRSA = 2048

// ParseKeys parses the public keys in a user-supplied PEM file. name is the file's display name.
func ParseKeys(name string, data []byte) ([]*skepv1.TrustedKey, error) {
	if bytes.Contains(data, []byte("PRIVATE KEY")) || bytes.Contains(pki.NormalizePEM(data), []byte("PRIVATE KEY")) {
		return nil, model.Errorf(model.Invalid,
			"%s has a private key, which must stay with the signer: provide the public key, which cosign writes to cosign.pub", name)
	}
	var keys []*skepv1.TrustedKey
	for block, rest := pem.Decode(pki.NormalizePEM(data)); block != nil; block, rest = pem.Decode(rest) {
		key, err := publicKey(block)
		if err == nil {
			_, err = algorithm(key)
		}
		if err != nil {
			return nil, model.Wrap(model.Invalid, err, "read key in "+name)
		}
		der, err := x509.MarshalPKIXPublicKey(key)
		if err != nil {
			return nil, model.Wrap(model.Invalid, err, "read key in "+name)
		}
		keys = append(keys, &skepv1.TrustedKey{Der: der, Name: name})
	}
	if len(keys) == 0 {
		return nil, model.Errorf(model.Invalid,
			"%s has no public key: it must be a file like cosign.pub, which begins with -----BEGIN PUBLIC KEY-----", name)
	}
	return keys, nil
}

func publicKey(block *pem.Block) (crypto.PublicKey, error) {
	switch block.Type {
	case "PUBLIC KEY":
		return x509.ParsePKIXPublicKey(block.Bytes)
	case "RSA PUBLIC KEY":
		return x509.ParsePKCS1PublicKey(block.Bytes)
	case "CERTIFICATE":
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		return c.PublicKey, nil
	}
	return nil, fmt.Errorf("it has a %s, not a public key", strings.ToLower(block.Type))
}

// algorithm returns the name of a key's signature algorithm. It rejects unsupported keys and those that are too short.
func algorithm(key crypto.PublicKey) (string, error) {
	switch k := key.(type) {
	case *ecdsa.PublicKey:
		return "ECDSA " + k.Curve.Params().Name, nil
	case ed25519.PublicKey:
		return "Ed25519", nil
	case *rsa.PublicKey:
		if k.N.BitLen() < minRSA {
			return "", fmt.Errorf("an RSA key of %d bits is too short: use one of %d bits or more", k.N.BitLen(), minRSA)
		}
		return fmt.Sprintf("RSA %d", k.N.BitLen()), nil
	}
	return "", fmt.Errorf("keys of type %T are not supported: use ECDSA, Ed25519 or RSA", key)
}

// CheckKey returns an error for a key that ParseKeys would reject.
func CheckKey(k *skepv1.TrustedKey) error {
	key, err := x509.ParsePKIXPublicKey(k.GetDer())
	if err == nil {
		_, err = algorithm(key)
	}
	return model.Wrap(model.Invalid, err, "read key "+k.GetName())
}

// Fingerprint is the name that cosign gives a key: the SHA-256 of its DER form in base64.
func Fingerprint(k *skepv1.TrustedKey) string {
	sum := sha256.Sum256(k.GetDer())
	return base64.StdEncoding.EncodeToString(sum[:])
}

// Describe returns a summary of a key for display.
func Describe(k *skepv1.TrustedKey) *skepv1.TrustedKeyInfo {
	info := &skepv1.TrustedKeyInfo{Name: k.GetName(), Fingerprint: Fingerprint(k)}
	if key, err := x509.ParsePKIXPublicKey(k.GetDer()); err == nil {
		info.Algorithm, _ = algorithm(key) // empty for a key type added by a newer version
	}
	return info
}

// verifies reports whether signature is a valid signature of message by k.
func verifies(k *skepv1.TrustedKey, message, signature []byte) bool {
	parsed, err := x509.ParsePKIXPublicKey(k.GetDer())
	if err != nil {
		return false
	}
	short := sha256.Sum256(message)
	switch key := parsed.(type) {
	case *ecdsa.PublicKey:
		if ecdsa.VerifyASN1(key, short[:], signature) {
			return true
		}
		// For bundles, cosign uses the hash that matches the key size.
		switch key.Curve.Params().BitSize {
		case 384:
			sum := sha512.Sum384(message)
			return ecdsa.VerifyASN1(key, sum[:], signature)
		case 521:
			sum := sha512.Sum512(message)
			return ecdsa.VerifyASN1(key, sum[:], signature)
		}
		return false
	case ed25519.PublicKey:
		sum := sha512.Sum512(message) // cosign signs the hash: Ed25519ph
		return ed25519.Verify(key, message, signature) ||
			ed25519.VerifyWithOptions(key, sum[:], signature, &ed25519.Options{Hash: crypto.SHA512}) == nil
	case *rsa.PublicKey:
		return rsa.VerifyPKCS1v15(key, crypto.SHA256, short[:], signature) == nil ||
			rsa.VerifyPSS(key, crypto.SHA256, short[:], signature, nil) == nil
	}
	return false
}
