package pki

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"io"
	"slices"

	"github.com/skep-dev/skep/internal/core/model"
)

// returnContext separates the signatures of rejoin requests from all other signatures by the same key.
const returnContext = "skep return\x00"

// SignReturn signs csr with the key of an expired certificate, to prove that the request comes from that node.
func SignReturn(random io.Reader, key crypto.Signer, csr []byte) ([]byte, error) {
	sum := sha256.Sum256(slices.Concat([]byte(returnContext), csr))
	signature, err := key.Sign(random, sum[:], crypto.SHA256)
	if err != nil {
		return nil, fmt.Errorf("sign rejoin request: %w", err)
	}
	return signature, nil
}

// Returning verifies a signature made by SignReturn and returns the node's certificate. The caller
// must check that the swarm issued that certificate.
func Returning(chain, csr, signature []byte) (*x509.Certificate, error) {
	certs, err := ParseCerts(chain)
	if err != nil {
		return nil, err
	}
	if err := certs[0].CheckSignature(x509.ECDSAWithSHA256, slices.Concat([]byte(returnContext), csr), signature); err != nil {
		return nil, model.Wrap(model.Denied, err, "rejoin request")
	}
	return certs[0], nil
}
