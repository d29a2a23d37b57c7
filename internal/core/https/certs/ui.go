package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"time"

	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps the certificate of the web UI apart from those that routers hold.

// uiLookupInterval is how often the name of the web UI is looked up, to notice that it points at a worker.
const uiLookupInterval = time.Minute

// CheckNotForUI returns an error if the certificate in data is valid for ui, the name of the web UI. Every routing node
// would get its key.
func CheckNotForUI(data []byte, ui string) error {
	if b, _ := parseBundle(data); b != nil && b.coversUI(ui) { // CheckOwn reports the error
		return errCoversUI(ui)
	}
	return nil
}

func errCoversUI(ui string) error {
	return fmt.Errorf("the certificate also covers %s, the name of the web UI: use one that does not, or ask an admin to "+
		"move the web UI to a deeper name (skep ui serve %s)", ui, routes.DeeperName(ui))
}

func (b *bundle) coversUI(ui string) bool { return ui != "" && covers(b.leaf, ui) }

// DropKeys discards the certificate and the order of a host that becomes the name of the web UI, or ceases to be it, so
// that routers and the web UI never share a key. What counts against the authority's limits is kept.
func DropKeys(tx *store.Tx, random io.Reader, host string) error {
	r := Records().Get(tx.Snapshot(), host)
	if r == nil {
		return nil
	}
	r.Current, r.Order, r.Requested, r.Retry = nil, nil, false, r.GetFailure() != nil
	return Records().Put(tx, random, host, r)
}

// CAA returns the value of a CAA record that admits only the swarm's ACME account (RFC 8657), or "" if the host does not
// use one. The swarm knows the domain only of Let's Encrypt, so others have UnknownIssuer in its place.
func (v View) CAA() string {
	if Source(v.Settings, v.Claim) != ACME || !v.registered() {
		return ""
	}
	issuer := UnknownIssuer
	if directory := v.Settings.GetDirectory(); directory == LetsEncrypt || directory == Staging {
		issuer = "letsencrypt.org"
	}
	return fmt.Sprintf(`0 issue "%s; accounturi=%s"`, issuer, Printable(v.Account.GetUrl()))
}

// UnknownIssuer stands for the domain by which CAA records name an authority.
const UnknownIssuer = "AUTHORITY-DOMAIN"

// Placeholder returns a self-signed certificate and its key, in PEM form. It lets a proxy that redirects to HTTPS fetch
// the response to a challenge before the host has a certificate.
func Placeholder(random io.Reader, host string, now time.Time) (chain, key []byte, err error) {
	return sign(random, nil, nil, &x509.Certificate{
		Subject: pkix.Name{CommonName: "Skep placeholder"}, DNSNames: []string{host}, NotBefore: now.Add(-day), NotAfter: now.Add(week),
	})
}
