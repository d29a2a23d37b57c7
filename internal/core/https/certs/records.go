package certs

import (
	"cmp"
	"io"
	"iter"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// LetsEncrypt is the default ACME directory.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Staging is the directory of Let's Encrypt for tests. No client trusts its certificates.
const Staging = "https://acme-staging-v02.api.letsencrypt.org/directory"

// The sources of certificates.
const (
	ACME   = "acme"
	Local  = "local"
	Secret = "secret"
)

// retentionDays is how long the record of a host without a route is kept at least.
const retentionDays = 30

const (
	day  = 24 * time.Hour
	week = 7 * day
)

// Keys returns the record of the private keys and credentials that belong to no single host.
func Keys() store.Setting[*skepv1.HTTPSKeys] {
	return store.Setting[*skepv1.HTTPSKeys]{Kind: model.HTTPSKeysKind, Description: "the keys that obtain certificates for HTTPS"}
}

// Account returns the record of the swarm's ACME account.
func Account() store.Setting[*skepv1.ACMEAccount] {
	return store.Setting[*skepv1.ACMEAccount]{Kind: model.HTTPSAccountKind, Description: "the swarm's account at an ACME authority"}
}

// Records returns the certificates by host.
func Records() store.Collection[*skepv1.HostCertificate] {
	return store.Collection[*skepv1.HostCertificate]{Kind: model.HTTPSCertificateKind, Description: "the certificate of a routed host"}
}

// HostOf returns the host of a resource of Records without decoding it.
func HostOf(r *api.Resource) string {
	return strings.TrimPrefix(model.NameOf(r), model.HTTPSCertificateKind+"/")
}

// Source returns where the certificate of a claim comes from.
func Source(settings *skepv1.ACMESettings, c routes.ServedHost) string {
	domain := c.Host[strings.LastIndexByte(c.Host, '.')+1:]
	switch {
	case c.Own != "":
		return Secret
	case domain == "localhost", (domain == "test" || domain == "internal") && !settings.GetInternal():
		return Local
	}
	return ACME
}

// View is all that the decisions about one host depend on. Its methods with a result of a step change Record and
// Account in place.
type View struct {
	Claim    routes.ServedHost
	Settings *skepv1.ACMESettings
	// Record and Account are never nil.
	Record  *skepv1.HostCertificate
	Account *skepv1.ACMEAccount
}

// Read returns the view of a claim, regardless of the snapshot's scope. The caller owns it.
func Read(s *store.Snapshot, c routes.ServedHost) View { return readCommon(s).with(s, c) }

// ReadAll yields the views of some claims. They share their settings and account, so they must not be changed.
func ReadAll(s *store.Snapshot, claims []routes.ServedHost) iter.Seq[View] {
	return func(yield func(View) bool) {
		common := readCommon(s)
		for _, c := range claims {
			if !yield(common.with(s, c)) {
				return
			}
		}
	}
}

// readCommon returns the part of a view that is the same for all hosts.
func readCommon(s *store.Snapshot) View {
	return View{Settings: routes.Settings().Get(s).GetAcme(), Account: cmp.Or(Account().Get(s), new(skepv1.ACMEAccount))}
}

func (v View) with(s *store.Snapshot, c routes.ServedHost) View {
	v.Claim, v.Record = c, Records().Get(s.Whole(), c.Host)
	if v.Record == nil {
		v.Record = &skepv1.HostCertificate{Host: c.Host}
	}
	return v
}

// Edit passes the view of a claim to change, and stores the records that it changed. IDs are taken from random.
func Edit(tx *store.Tx, random io.Reader, c routes.ServedHost, change func(View)) error {
	before, v := Read(tx.Snapshot(), c), Read(tx.Snapshot(), c)
	change(v)
	if !proto.Equal(before.Account, v.Account) {
		if err := Account().Put(tx, random, v.Account); err != nil {
			return err
		}
	}
	if proto.Equal(before.Record, v.Record) {
		return nil
	}
	return Records().Put(tx, random, c.Host, v.Record)
}

// Retained reports whether the record of a host without a route is still worth keeping: it saves an order, or counts
// against a limit, if the route returns. While its certificate is valid, it also keeps the web UI from taking the name.
func (v View) Retained(now time.Time) bool {
	if v.Record.GetCurrent().GetNotAfter().AsTime().After(now) {
		return true
	}
	return (v.Record.GetCurrent() != nil || v.Record.GetOrdered()) && v.Record.GetUnusedDays() < retentionDays
}

// Remove deletes the record of a host, if there is one.
func Remove(tx *store.Tx, host string) error {
	if r := Records().Resource(tx.Snapshot(), host); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// timeOf returns the zero time for nil.
func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}
