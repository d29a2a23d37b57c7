package certs

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/https/routes"
)

// maxChain bounds the certificates in a secret.
const maxChain = 16

// bundle is a certificate chain with the key of its leaf.
type bundle struct {
	leaf *x509.Certificate
	// chain and key are in PEM form; the leaf is first.
	chain, key []byte
}

// CheckOwn returns an error unless data holds a private key and a certificate for it that covers all hosts. The PEM
// blocks may be in any order. CheckValidity checks the dates.
func CheckOwn(data []byte, hosts []string) error {
	b, err := parseBundle(data)
	if err != nil {
		return err
	}
	return b.check(hosts...)
}

// CheckValidity returns an error if clients would reject the certificate in data at a time because of its dates. It
// tolerates a clock that is a few minutes behind the authority's.
func CheckValidity(data []byte, now time.Time) error {
	switch b, err := parseBundle(data); {
	case err != nil:
		return err
	case !b.leaf.NotAfter.After(now):
		return fmt.Errorf("the certificate expired on %s: use a current one", date(b.leaf.NotAfter))
	case b.leaf.NotBefore.After(now.Add(5 * time.Minute)):
		return fmt.Errorf("the certificate is not valid before %s: use it from then on", date(b.leaf.NotBefore))
	}
	return nil
}

func (b *bundle) check(hosts ...string) error {
	for _, host := range hosts {
		switch names := b.leaf.DNSNames; {
		case len(names) == 0:
			return fmt.Errorf("the certificate has no subject alternative names, which clients require: use one that lists %s", host)
		case !covers(b.leaf, host):
			return fmt.Errorf("the certificate is for %.200s, not for %s: use one that lists this host", strings.Join(names, ", "), host)
		}
	}
	return nil
}

// covers reports whether a certificate is valid for a host, which may be a wildcard.
func covers(leaf *x509.Certificate, host string) bool {
	return slices.ContainsFunc(leaf.DNSNames, func(name string) bool {
		return strings.EqualFold(name, host) || strings.EqualFold(name, routes.WildcardFor(host))
	})
}

func parseBundle(data []byte) (*bundle, error) {
	var list []*x509.Certificate
	var key crypto.Signer
	for block, rest := pem.Decode(pki.NormalizePEM(data)); block != nil; block, rest = pem.Decode(rest) {
		var err error
		switch {
		case block.Type == "CERTIFICATE":
			c, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return nil, fmt.Errorf("certificate %d cannot be read: %w", len(list)+1, err)
			}
			list = append(list, c)
			if len(list) > maxChain {
				return nil, fmt.Errorf("it has more than %d certificates: include only the chain", maxChain)
			}
		case !strings.HasSuffix(block.Type, "PRIVATE KEY"): // such as EC PARAMETERS
		case key != nil:
			return nil, errors.New("it has more than one private key: keep only the certificate's")
		case block.Type == "ENCRYPTED PRIVATE KEY" || bytes.Contains(data, []byte("Proc-Type: 4,ENCRYPTED")):
			return nil, errors.New("the private key is encrypted: decrypt it with `openssl pkey`")
		default:
			key, err = pki.ParseKey(pem.EncodeToMemory(block))
			if err != nil {
				return nil, err
			}
		}
	}
	if len(list) == 0 || key == nil {
		return nil, errors.New("it must hold the certificate chain and the private key in PEM form, as in `cat fullchain.pem key.pem`")
	}
	return newBundle(list, key)
}

// newBundle orders certificates into a chain that begins with the one for key.
func newBundle(list []*x509.Certificate, key crypto.Signer) (*bundle, error) {
	if k, ok := key.(*rsa.PrivateKey); ok && k.N.BitLen() < 2048 {
		return nil, fmt.Errorf("the RSA key has %d bits: use at least 2048", k.N.BitLen())
	}
	if k, ok := key.(*ecdsa.PrivateKey); ok && k.Curve == elliptic.P224() {
		return nil, errors.New("TLS does not support the curve P-224: use P-256 or P-384")
	}
	i := slices.IndexFunc(list, func(c *x509.Certificate) bool { return pki.Belongs(c, key) })
	if i < 0 {
		return nil, errors.New("the private key does not belong to any of the certificates: use the key that the certificate was requested with")
	}
	b := &bundle{leaf: list[i]}
	for len(list) > 0 {
		c := list[i]
		b.chain = append(b.chain, encodeCertificate(c.Raw)...)
		list = slices.Delete(list, i, i+1)
		// Certificates that are not issuers, such as cross-signed ones, follow in their given order.
		i = max(0, slices.IndexFunc(list, func(issuer *x509.Certificate) bool { return bytes.Equal(issuer.RawSubject, c.RawIssuer) }))
	}
	var err error
	b.key, err = pki.EncodeKey(key)
	return b, err
}

func encodeCertificate(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
