package certificates

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/miekg/dns"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/certs"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keyed"
)

// Config is what a Controller works with. State, Services, AwaitRouters and Log must be set.
type Config struct {
	State replica.State
	// Services runs the jobs for DNS-01.
	Services Services
	// AwaitRouters blocks until all connected routers serve the state of a raft index.
	AwaitRouters func(ctx context.Context, index uint64) error
	Log          *slog.Logger
	// Clock is the leader's clock; nil means time.Now.
	Clock func() time.Time
	// Transport and Exchange replace the network in tests: for requests to the authority, and for DNS messages.
	Transport http.RoundTripper
	Exchange  func(ctx context.Context, m *dns.Msg, server string) (*dns.Msg, error)
}

// Services creates and removes services with the checks that apply to a user's.
type Services interface {
	CreateService(ctx context.Context, req *api.CreateServiceRequest) (*api.CreateServiceResponse, error)
	RemoveService(ctx context.Context, req *api.RemoveServiceRequest) (*api.RemoveServiceResponse, error)
}

// Controller keeps a valid certificate for every routed host.
type Controller struct {
	cfg Config
	// records serializes the changes of one DNS record, which a domain and its wildcard share. Some providers replace all
	// its values at once.
	records keyed.Locks
}

// New returns a Controller, which does nothing until Run is called.
func New(cfg Config) *Controller {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	return &Controller{cfg: cfg}
}

// Run works for one term of leadership, until ctx ends.
func (c *Controller) Run(ctx context.Context) error {
	t := &term{Controller: c, hosts: map[string]*host{}}
	defer t.stop()
	cursor := c.cfg.State.Follow()
	t.reconcile(ctx, cursor.Snapshot())
	for {
		events, reset, err := cursor.Next(ctx)
		if err != nil {
			return nil // the term ended
		}
		if reset {
			t.stop()
		}
		if reset || slices.ContainsFunc(events, changesClaims) {
			t.reconcile(ctx, cursor.Snapshot())
		}
		for _, e := range events {
			t.notify(e)
		}
	}
}

// update runs a transaction, and repeats it after errors until ctx ends.
func (c *Controller) update(ctx context.Context, fn func(*store.Tx) error) (*store.Snapshot, error) {
	for b := backoff.New(backoff.Policy{First: time.Second, Max: time.Minute}); ; {
		s, err := c.cfg.State.Update(ctx, fn)
		if err == nil || ctx.Err() != nil {
			return s, err
		}
		c.cfg.Log.Warn("certificate state not stored, trying again", slog.Any("error", err))
		if err := b.Wait(ctx); err != nil {
			return nil, err
		}
	}
}

// term holds the goroutines of one term. Only Run uses it.
type term struct {
	*Controller

	// settings and keys are those that the goroutines were started with.
	settings  *skepv1.ACMESettings
	keys      *skepv1.HTTPSKeys
	authority *authority // nil while no host needs ACME
	hosts     map[string]*host
}

// changesClaims reports whether an event may change the hosts or the settings.
func changesClaims(e model.Event) bool {
	return slices.ContainsFunc([]model.Object{e.Old, e.New}, func(o model.Object) bool {
		switch o := o.(type) {
		case *api.Service:
			return routes.Labeled(o)
		case *api.Secret, *api.Network:
			return true
		case *api.Resource:
			return o.GetKind() != model.HTTPSAccountKind && (o.GetKind() != model.HTTPSCertificateKind || e.New == nil)
		}
		return false
	})
}

// reconcile starts and stops goroutines to match the state.
func (t *term) reconcile(ctx context.Context, s *store.Snapshot) {
	https := routes.Settings().Get(s)
	if !https.GetEnabled() {
		t.stop()
		return
	}
	if keys := certs.Keys().Get(s); !proto.Equal(https.GetAcme(), t.settings) || !proto.Equal(keys, t.keys) {
		t.stop()
		t.settings, t.keys = https.GetAcme(), keys
	}
	want, needsACME := map[string]routes.Claim{}, len(t.keys.GetNextAccountKey()) > 0
	for r := range s.Below(model.HTTPSCertificateKind) {
		name := certs.HostOf(r)
		want[name] = routes.Claim{Host: name} // unused, unless it is claimed below
	}
	for _, c := range routes.Claims(s) {
		if source := certs.Source(t.settings, c); source != certs.Secret {
			want[c.Host], needsACME = c, needsACME || source == certs.ACME
		}
	}
	for name, h := range t.hosts {
		if h.claim != want[name] {
			h.stop()
			delete(t.hosts, name)
		}
	}
	if !needsACME {
		t.stopAuthority()
	} else if t.authority == nil {
		t.authority = newAuthority(t.Controller, t.settings, t.keys)
		t.authority.start(ctx, t.authority.run)
	}
	for name, c := range want {
		if t.hosts[name] != nil {
			continue
		}
		h := newHost(t.Controller, c, t.settings, t.keys)
		if c.Service != "" && certs.Source(t.settings, c) == certs.ACME {
			h.authority = t.authority
		}
		h.start(ctx, h.run)
		t.hosts[name] = h
	}
}

// notify wakes the goroutines whose records an event changes.
func (t *term) notify(e model.Event) {
	old, _ := e.Old.(*api.Resource)
	updated, _ := e.New.(*api.Resource)
	switch updated.GetKind() {
	case model.HTTPSCertificateKind:
		if h := t.hosts[certs.HostOf(updated)]; h != nil {
			h.wake()
		}
		if t.authority != nil && certs.Records().Decode(updated).GetRetry() && !certs.Records().Decode(old).GetRetry() {
			t.authority.wake()
		}
	case model.HTTPSAccountKind:
		was, is := certs.Account().Decode(old), certs.Account().Decode(updated)
		if t.authority == nil || was.GetUrl() == is.GetUrl() && (was.GetError() == "" || is.GetError() != "") {
			return
		}
		t.authority.wake()
		for _, h := range t.hosts {
			h.wake()
		}
	}
}

func (t *term) stop() {
	for _, h := range t.hosts {
		h.stop()
	}
	clear(t.hosts)
	t.stopAuthority()
}

func (t *term) stopAuthority() {
	if t.authority != nil {
		t.authority.stop()
		t.authority = nil
	}
}
