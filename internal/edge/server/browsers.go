package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/uigate"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// browsers serves the web UI to users who have a login link. Links and sessions are stored in the swarm's
// state, so every manager knows them. It implements uigate.Door and skepapi.Browsers.
type browsers struct {
	users   *userServer
	manager cluster.Manager
	// given is the configured certificate; if nil, the swarm's user CA issues one.
	given atomic.Pointer[tls.Certificate]
}

// serve serves the web UI at the configured address, if any, until ctx ends.
func (b *browsers) serve(ctx context.Context, group *errgroup.Group, handler http.Handler) error {
	cfg := b.users.cfg
	if cfg.UIAddr == "" {
		return nil
	}
	if err := b.read(cfg.TLSFiles()); err != nil {
		return err
	}
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if given := b.given.Load(); given != nil {
				return given, nil
			}
			return b.users.certificate(hello)
		},
	}
	protect := func(l net.Listener) net.Listener { return tls.NewListener(limitAnonymous(l), config) }
	handler = identifying(b.hasSession, uigate.Team(b, handler))
	return serveTCP(ctx, group, cfg, cfg.UIAddr, protect, withHeaderLimit{handler, maxBrowserHeaderBytes})
}

// hasSession reports whether a request belongs to a valid session.
func (b *browsers) hasSession(r *http.Request) bool {
	u, _ := b.find(uigate.SessionOf(r), (*skepv1.UserCertificate).GetDigest)
	return u != nil
}

// read loads the configured certificate.
func (b *browsers) read(files TLSFiles) error {
	if b.users.cfg.UIAddr == "" || files.Cert == "" {
		b.given.Store(nil)
		return nil
	}
	pair, err := readKeyPair(files.Cert, files.Key)
	if err != nil {
		return fmt.Errorf("read certificate for browsers: %w", err)
	}
	if len(namesOf(pair.Leaf)) == 0 {
		return model.Errorf(model.Invalid, "%s has no DNS name or IP address, so browsers reject it: create a certificate with a subjectAltName",
			files.Cert)
	}
	b.given.Store(&pair)
	return nil
}

// namesOf returns a certificate's DNS names and IP addresses.
func namesOf(cert *x509.Certificate) []string {
	names := append([]string{}, cert.DNSNames...)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

// Foreign implements uigate.Door.
func (b *browsers) Foreign(host string) string {
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	if given := b.given.Load(); given != nil {
		if given.Leaf.VerifyHostname(name) == nil {
			return ""
		}
		return fmt.Sprintf("This page is not %s, but %s. An administrator can add the name to the certificate that the daemon has by --tlscert.",
			name, strings.Join(namesOf(given.Leaf), ", "))
	}
	if made := b.users.server.Load(); made != nil && made.tls.Leaf.VerifyHostname(name) == nil {
		return ""
	}
	return fmt.Sprintf("This page is not known as %s. An administrator can change that: skep ui link add NAME --manager %s", name, name)
}

// replicationWait is how long a new link or session may take to reach this manager's copy of the state.
const replicationWait = 3 * time.Second

// noSession is the message for a user without a session.
const noSession = "You have no access, or it has expired. Ask an administrator for a link."

// denial returns the message for an unauthenticated user.
func (b *browsers) denial() string {
	if b.users.known.Load() == nil {
		return uigate.NoManager
	}
	return noSession
}

// find returns the user and link that a link code or session token belongs to; digest selects the field to match.
func (b *browsers) find(text string, digest func(*skepv1.UserCertificate) string) (*skepv1.User, *skepv1.UserCertificate) {
	k := b.users.known.Load()
	if k == nil {
		return nil, nil
	}
	u, link := users.FindLink(k.view(), text, b.users.cfg.Now())
	if link == nil || digest(link) != users.LinkDigest(text) {
		return nil, nil
	}
	return u, link
}

// await is like find, but waits for a recent write by the leader to be replicated.
func (b *browsers) await(ctx context.Context, text string, digest func(*skepv1.UserCertificate) string) *skepv1.User {
	ctx, cancel := context.WithTimeout(ctx, replicationWait)
	defer cancel()
	for {
		if u, _ := b.find(text, digest); u != nil || backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return u
		}
	}
}

// Enter implements uigate.Door.
func (b *browsers) Enter(ctx context.Context, code, had string) (session, refusal string) {
	owner, open := b.find(had, (*skepv1.UserCertificate).GetDigest)
	switch {
	case code == "" && owner == nil:
		return "", b.denial()
	case code == "" || owner != nil && open.GetLink() == users.LinkDigest(code): // the same browser opens the link again
		return had, ""
	}
	u := b.await(ctx, code, (*skepv1.UserCertificate).GetLink)
	if b.users.known.Load() == nil {
		return "", uigate.NoManager
	}
	if u == nil {
		return "", "This link does not work any more. Ask an administrator for another one."
	}
	session = users.LinkText(u.GetName(), rand.Text())
	used, err := b.open(ctx, u, code, session)
	switch {
	case err != nil:
		return "", "The link cannot be opened: " + wire.FromStatus(err).Error()
	case used:
		return "", "This link was used before, so it has been revoked. Ask an administrator for another one."
	case b.await(ctx, session, (*skepv1.UserCertificate).GetDigest) == nil:
		return "", "This manager lags behind the others. Ask an administrator for another link."
	}
	return session, ""
}

// open asks the leader to create a session for the first browser that presents a link's code.
func (b *browsers) open(ctx context.Context, u *skepv1.User, code, session string) (used bool, err error) {
	leader, err := cluster.Client(b.manager, skepv1.NewPeopleClient)
	if err != nil {
		return false, err
	}
	resp, err := leader.OpenLink(ctx, &skepv1.OpenLinkRequest{
		Name: u.GetName(), Link: users.LinkDigest(code), Session: users.LinkDigest(session),
	})
	if err != nil {
		return false, err
	}
	record := audit.Record{Who: "user " + u.GetName(), Role: u.GetRole(), What: "open link", Object: u.GetName(), Outcome: audit.Done}
	if resp.GetUsed() {
		record.Outcome, record.Reason = audit.Refused, "the link was opened before, so it has been revoked"
		b.users.cfg.Log.Warn("a link was opened a second time and has been revoked", slog.String("user", u.GetName()))
	}
	if b.users.cfg.Audit != nil {
		b.users.cfg.Audit.Add(record)
	}
	return resp.GetUsed(), nil
}

// Session implements uigate.Door.
func (b *browsers) Session(r *http.Request, session string) (authorized *http.Request, done func(), refusal string) {
	u, link := b.find(session, (*skepv1.UserCertificate).GetDigest)
	if u == nil {
		return nil, nil, b.denial()
	}
	who := authz.User{Name: u.GetName(), Certificate: link.GetDigest(), Ends: link.GetEnds().AsTime()}
	person := &skepv1.Person{User: who.Name, Certificate: who.Certificate}
	s := &stream{rights: func() (rights, error) { return b.users.rights(person) }}
	had, err := s.rights()
	if err != nil {
		return nil, nil, noSession
	}
	who.Access = had.Access
	ctx, cancel := context.WithCancel(authz.WithSession(r.Context(), who))
	revoked, unwatch := b.users.streams.watch(s, had, who.Ends.Sub(b.users.cfg.Now()))
	context.AfterFunc(revoked, cancel)
	return r.WithContext(authz.WithRevoked(ctx, revoked)), func() {
		unwatch()
		cancel()
	}, ""
}

// Leave implements uigate.Door. It presents the link a second time, which makes the leader revoke it.
func (b *browsers) Leave(ctx context.Context, session string) error {
	if b.users.known.Load() == nil {
		return model.Errorf(model.Unavailable, "this node is not a manager at the moment")
	}
	u, link := b.find(session, (*skepv1.UserCertificate).GetDigest)
	if u == nil {
		return nil
	}
	leader, err := cluster.Client(b.manager, skepv1.NewPeopleClient)
	if err != nil {
		return err
	}
	again := &skepv1.OpenLinkRequest{Name: u.GetName(), Link: link.GetLink(), Session: link.GetDigest()}
	if _, err := leader.OpenLink(ctx, again); err != nil {
		return wire.FromStatus(err)
	}
	if b.users.cfg.Audit != nil {
		b.users.cfg.Audit.Add(audit.Record{
			Who: "user " + u.GetName(), Role: u.GetRole(), What: "sign out", Object: u.GetName(), Outcome: audit.Done,
		})
	}
	return nil
}
