package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"io"
	"net/netip"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

// usersCA is the name of the user CA. Its name and key differ from those of the node CA, so neither
// accepts the other's certificates.
const usersCA = "skep-users"

// ServerLife is the lifetime of the server certificates that managers present to users. They are kept
// in memory and reissued before they expire.
const ServerLife = 30 * 24 * time.Hour

// NewUsersRoot creates the certificate authority for a swarm's users.
func NewUsersRoot(random io.Reader, now time.Time) (*Root, error) {
	return newRoot(random, now, usersCA)
}

// UserBackdating is how long before its issue a user's certificate is valid, for clocks that are behind.
const UserBackdating = time.Hour

// IssueUser signs the public key of a user's certificate request and ignores its other fields. The
// certificate only proves the user's name; permissions are stored in the swarm.
func (r *Root) IssueUser(
	random io.Reader, now time.Time, csrPEM []byte, name string, life time.Duration,
) ([]byte, *x509.Certificate, error) {
	csr, err := ParseCSR(csrPEM)
	if err != nil {
		return nil, nil, err
	}
	return r.issueLeaf(random, csr.PublicKey, &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: now.Add(-UserBackdating), NotAfter: now.Add(life),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
}

// IssueServer creates the key and certificate that a manager presents to users, valid for the given names and IPs.
func (r *Root) IssueServer(random io.Reader, now time.Time, hosts []string) (certPEM, keyPEM []byte, err error) {
	key, err := NewKey(random)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "skep-manager"}, // OpenSSL takes one with the CA's subject for self-signed
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(ServerLife),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range hosts {
		if ip, err := netip.ParseAddr(host); err == nil {
			template.IPAddresses = append(template.IPAddresses, ip.WithZone("").AsSlice())
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	certPEM, _, err = r.issueLeaf(random, key.Public(), template)
	if err != nil {
		return nil, nil, err
	}
	keyPEM, err = EncodeKey(key)
	return certPEM, keyPEM, err
}

// issueLeaf completes a template and signs it.
func (r *Root) issueLeaf(random io.Reader, public any, template *x509.Certificate) ([]byte, *x509.Certificate, error) {
	if r.Key == nil {
		return nil, nil, model.Errorf(model.Precondition, "the key of the users' certificate authority is not available")
	}
	serial, err := newSerial(random)
	if err != nil {
		return nil, nil, err
	}
	template.SerialNumber = serial
	template.NotBefore, template.NotAfter = template.NotBefore.UTC().Truncate(time.Second), template.NotAfter.UTC().Truncate(time.Second)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.BasicConstraintsValid = true
	template.AuthorityKeyId = r.Certs[0].SubjectKeyId
	der, err := x509.CreateCertificate(random, template, r.Certs[0], public, r.Key)
	if err != nil {
		return nil, nil, model.Wrap(model.Internal, err, "sign certificate of a user")
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, nil, model.Wrap(model.Internal, err, "read certificate of a user")
	}
	return encodeCert(der), cert, nil
}

// OfUser reports whether a certificate claims to be issued by a swarm's user CA. Use IssuedUser to
// verify the claim against a specific swarm.
func OfUser(cert *x509.Certificate) bool { return cert.Issuer.CommonName == usersCA }

// IssuedUser reports whether this CA issued cert to a user. It ignores expiry.
func (r *Root) IssuedUser(cert *x509.Certificate) bool {
	return len(cert.ExtKeyUsage) == 1 && cert.ExtKeyUsage[0] == x509.ExtKeyUsageClientAuth && cert.CheckSignatureFrom(r.Certs[0]) == nil
}

// Digest returns the hex SHA-256 of a certificate, as stored in the swarm's records.
func Digest(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:])
}
