package certs

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"io"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

const (
	localRootLifetime = 20 * 365 * day
	localLifetime     = 90 * day
	// backdate lets clients whose clocks are behind accept a new local certificate.
	backdate = day
)

// NewLocalRoot creates the local authority and returns its certificate and key in PEM form. Its name constraints make
// it safe to trust: clients accept it only for localhost and the names below .localhost, .test and .internal.
func NewLocalRoot(random io.Reader, swarmID string, now time.Time) (certificate, key []byte, err error) {
	constraints, err := localConstraints()
	if err != nil {
		return nil, nil, fmt.Errorf("encode name constraints: %w", err)
	}
	return sign(random, nil, nil, &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprintf("Skep local authority %.12s", swarmID)},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(localRootLifetime),
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 30}, Critical: true, Value: constraints}},
	})
}

// localConstraints encodes the extension of RFC 5280, section 4.2.1.10. The fields of [x509.Certificate] for address
// ranges need package net, which core does not import.
func localConstraints() ([]byte, error) {
	type domain struct {
		Name string `asn1:"tag:2,ia5"`
	}
	type addresses struct {
		AddressAndMask []byte `asn1:"tag:7"`
	}
	return asn1.Marshal(struct {
		Permitted []domain    `asn1:"tag:0"`
		Excluded  []addresses `asn1:"tag:1"`
	}{[]domain{{"localhost"}, {"test"}, {"internal"}}, []addresses{{make([]byte, 2*4)}, {make([]byte, 2*16)}}})
}

// IssueLocal returns a certificate of the local authority for a host, and its key, in PEM form.
func IssueLocal(random io.Reader, keys *skepv1.HTTPSKeys, host string, now time.Time) (chain, key []byte, err error) {
	root, err := pki.ParseRoot(keys.GetLocalRoot(), keys.GetLocalKey())
	if err != nil {
		return nil, nil, fmt.Errorf("read the local authority: %w", err)
	}
	return sign(random, root.Certs[0], root.Key, &x509.Certificate{
		DNSNames: []string{host}, NotBefore: now.Add(-backdate), NotAfter: now.Add(localLifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
	})
}

// sign creates a key and a certificate for it. Without an issuer, the certificate is self-signed.
func sign(random io.Reader, issuer *x509.Certificate, signer crypto.Signer, template *x509.Certificate) (chain, key []byte, err error) {
	private, err := pki.NewKey(random)
	if err != nil {
		return nil, nil, err
	}
	if issuer == nil {
		issuer, signer = template, private
	}
	der, err := x509.CreateCertificate(random, template, issuer, private.Public(), signer)
	if err != nil {
		return nil, nil, fmt.Errorf("create certificate: %w", err)
	}
	key, err = pki.EncodeKey(private)
	return encodeCertificate(der), key, err
}
