package certs

import (
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/core/https/routes"
)

// The types of challenges, as ACME names them.
const (
	HTTP01    = "http-01"
	TLSALPN01 = "tls-alpn-01"
	DNS01     = "dns-01"
)

func (v View) hasDNSProvider() bool {
	return v.Settings.GetDnsServer() != "" || v.Settings.GetDnsJob() != ""
}

// Challenges returns the types of challenges that can validate the host, the most promising first. Those that have
// failed since the last certificate are last, so that attempts take turns.
func (v View) Challenges() []string {
	var list []string
	if !routes.Wildcard(v.Claim.Host) {
		list = []string{HTTP01, TLSALPN01}
	}
	if v.hasDNSProvider() {
		at := 0
		if slices.ContainsFunc(v.Record.GetLookup().GetAddresses(), public) {
			at = len(list)
		}
		list = slices.Insert(list, at, DNS01)
	}
	if i := slices.Index(list, v.Record.GetChallenge()); i > 0 {
		list = slices.Insert(slices.Delete(list, i, i+1), 0, v.Record.GetChallenge())
	}
	for _, failed := range v.Record.GetFailure().GetChallenges() {
		if i := slices.Index(list, failed.GetChallenge()); i >= 0 {
			list = append(slices.Delete(list, i, i+1), failed.GetChallenge())
		}
	}
	return list
}

// public reports whether an address may be reachable from the Internet.
func public(address string) bool {
	a, _ := netip.ParseAddr(address) // the zero address is not global
	return a.IsGlobalUnicast() && !a.IsPrivate() && !netip.MustParsePrefix("100.64.0.0/10").Contains(a)
}

// ALPNResponse returns the certificate that answers a TLS-ALPN-01 challenge (RFC 8737), and its key, in PEM form.
func ALPNResponse(random io.Reader, host, keyAuthorization string, now time.Time) (chain, key []byte, err error) {
	digest := sha256.Sum256([]byte(keyAuthorization))
	value, err := asn1.Marshal(digest[:])
	if err != nil {
		return nil, nil, fmt.Errorf("encode key authorization: %w", err)
	}
	return sign(random, nil, nil, &x509.Certificate{
		Subject: pkix.Name{CommonName: "ACME challenge"}, DNSNames: []string{host}, NotBefore: now.Add(-day), NotAfter: now.Add(week),
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 31}, Critical: true, Value: value}},
	})
}
