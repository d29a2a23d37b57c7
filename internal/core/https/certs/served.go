package certs

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
)

// alpnPrefix begins the name of the response to a TLS-ALPN-01 challenge.
const alpnPrefix = "acme-tls/1:"

// ServedNames returns the names that the results of Served can have for a host.
func ServedNames(host string) []string { return []string{host, alpnPrefix + host} }

// Served returns the certificates that routers need for the claims, including responses to pending TLS-ALPN-01
// challenges. The result depends only on resources and on the claims: an expired certificate is served until it is
// replaced. It has no certificate that is valid for the name of the web UI.
func Served(s *store.Snapshot, claims []routes.ServedHost) (certificates []*skepv1.RouterCertificate) {
	s = s.Whole()
	add := func(name string, chain, key []byte) {
		if len(chain) > 0 {
			certificates = append(certificates, &skepv1.RouterCertificate{Name: name, Chain: chain, Key: key})
		}
	}
	bundles := map[*api.Secret]*bundle{} // hosts often share a secret; nil for an invalid one
	ui := routes.UIHost(s)
	for _, c := range claims {
		if c.Own == "" {
			r := Records().Get(s, c.Host)
			if c.Host != ui {
				add(c.Host, r.GetCurrent().GetChain(), r.GetCurrent().GetKey())
			}
			add(alpnPrefix+c.Host, r.GetOrder().GetAlpnChain(), r.GetOrder().GetAlpnKey())
			continue
		}
		b, known := bundles[c.Secret]
		if !known {
			b, _ = parseBundle(c.Secret.GetSpec().GetData()) // Status reports the error
			bundles[c.Secret] = b
		}
		if b != nil && covers(b.leaf, c.Host) && !b.coversUI(ui) {
			add(c.Host, b.chain, b.key)
		}
	}
	return certificates
}

// HTTPResponses returns the responses to the pending HTTP-01 challenges of the claims, by HOST/TOKEN.
func HTTPResponses(s *store.Snapshot, claims []routes.ServedHost) (responses map[string]string) {
	var thumbprint string
	for _, c := range claims {
		if token := Records().Get(s.Whole(), c.Host).GetOrder().GetToken(); token != "" && c.Own == "" {
			if responses == nil {
				responses, thumbprint = map[string]string{}, Account().Get(s.Whole()).GetThumbprint()
			}
			responses[c.Host+"/"+token] = token + "." + thumbprint
		}
	}
	return responses
}
