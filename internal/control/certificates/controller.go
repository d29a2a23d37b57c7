package certificates

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/miekg/dns"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keyed"
)

// Config is what a Controller works with. State, Services, AwaitRouters and Log must be set.
type Config struct {
	State replica.State
	// Services runs the jobs for DNS-01.
	Services Services
	// AwaitRouters blocks until the routers of all nodes that are not down serve the state of a raft index.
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
	t := &term{Controller: c, hosts: map[string]*host{}, ordering: map[string]bool{}}
	defer t.stop()
	cursor := c.cfg.State.Follow()
	t.reconcileAll(ctx, cursor.Snapshot())
	for {
		events, reset, err := cursor.Next(ctx)
		if err != nil {
			return nil // the term ended
		}
		if reset {
			t.stop()
		}
		if s := cursor.Snapshot(); reset || slices.ContainsFunc(events, changesSettings) {
			t.reconcileAll(ctx, s)
		} else if t.enabled {
			t.reconcile(ctx, s, append(t.table.Apply(s, events).Hosts, removedRecords(events)...))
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
		if !errors.Is(err, errOutdated) {
			c.cfg.Log.Warn("certificate state not stored, trying again", slog.Any("error", err))
		}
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

	enabled bool
	table   routes.Table
	// ordering holds the hosts that need ACME.
	ordering map[string]bool
}

// changesSettings reports whether an event changes what the goroutines of all hosts were started with.
func changesSettings(e model.Event) bool {
	r, _ := cmp.Or(e.New, e.Old).(*api.Resource)
	return routes.ChangesSettings(e) || r.GetKind() == model.HTTPSKeysKind
}

// removedRecords returns the hosts whose records events remove.
func removedRecords(events []model.Event) (hosts []string) {
	for _, e := range events {
		if r, _ := e.Old.(*api.Resource); e.New == nil && r.GetKind() == model.HTTPSCertificateKind {
			hosts = append(hosts, certs.HostOf(r))
		}
	}
	return hosts
}

// reconcileAll starts and stops the goroutines of all hosts to match the state.
func (t *term) reconcileAll(ctx context.Context, s *store.Snapshot) {
	https, hosts := routes.Settings().Get(s), t.table.Reset(s).Hosts
	t.enabled = https.GetEnabled()
	if !t.enabled {
		t.stop()
		return
	}
	if keys := certs.Keys().Get(s); !proto.Equal(https.GetAcme(), t.settings) || !proto.Equal(keys, t.keys) {
		t.stop()
		t.settings, t.keys = https.GetAcme(), keys
	}
	for r := range s.Below(model.HTTPSCertificateKind) {
		hosts = append(hosts, certs.HostOf(r))
	}
	t.reconcile(ctx, s, slices.AppendSeq(hosts, maps.Keys(t.hosts)))
}

// wanted returns the claim that the goroutine of a host must have, or the zero value if it needs none. The record of a
// host that does not use it has a claim that is not used.
func (t *term) wanted(s *store.Snapshot, name string) routes.ServedHost {
	if c, served := t.table.ServedHost(name); served && certs.Source(t.settings, c) != certs.Secret {
		return c
	}
	if certs.Records().Resource(s, name) != nil {
		return routes.ServedHost{Host: name}
	}
	return routes.ServedHost{}
}

// reconcile starts and stops the goroutines of some hosts to match the state.
func (t *term) reconcile(ctx context.Context, s *store.Snapshot, hosts []string) {
	for _, name := range hosts {
		c := t.wanted(s, name)
		if h := t.hosts[name]; h != nil && h.claim != c {
			h.stop()
			delete(t.hosts, name)
		}
		if delete(t.ordering, name); c.Used() && certs.Source(t.settings, c) == certs.ACME {
			t.ordering[name] = true
		}
	}
	if len(t.ordering) == 0 && len(t.keys.GetNextAccountKey()) == 0 {
		t.stopAuthority()
	} else if t.authority == nil {
		t.authority = newAuthority(t.Controller, t.settings, t.keys)
		t.authority.start(ctx, t.authority.run)
	}
	for _, name := range hosts {
		c := t.wanted(s, name)
		if t.hosts[name] != nil || c.Host == "" {
			continue
		}
		h := newHost(t.Controller, c, t.settings, t.keys)
		if t.ordering[name] {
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
	clear(t.ordering)
	t.stopAuthority()
}

func (t *term) stopAuthority() {
	if t.authority != nil {
		t.authority.stop()
		t.authority = nil
	}
}
