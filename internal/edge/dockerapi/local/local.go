// Package local serves the part of the Docker Engine API that concerns one node:
// containers, exec, images, volumes, plugins, disk usage and local events, over a runtime.Engine.
//
// It keeps no state but the last local events, which one goroutine, Run, gathers.
// Everything else is asked of the engine at each request. The router and the endpoints of
// the swarm are the parent package's and httpapi's.
package local

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// remembered is how many events can be replayed.
	remembered = 256
	// subscriberQueue bounds what a subscriber may lag behind; then its stream ends.
	subscriberQueue = 4096
)

// Trust checks the images of containers by the rules of the node's swarm.
type Trust interface {
	// Check returns the digest that an image must have on this node, "" for any, or why it must not run.
	Check(ctx context.Context, image string) (digest string, err error)
	// Admission returns the swarm's admission rules as last received by Check, or nil if there are none.
	Admission() *skepv1.AdmissionRules
	// Pin adds the digest to a reference that must be signed, or returns why it must not be installed.
	Pin(ctx context.Context, ref string, auth *registry.AuthConfig) (string, error)
	// Learn remembers the signatures of an image that was just pulled with credentials.
	Learn(ctx context.Context, image string, auth *registry.AuthConfig)
}

// Config configures an API. All fields but Bridges, Plugins, Trust and Machine are required.
type Config struct {
	Engine runtime.Engine
	// Bridges manages node-local networks. If nil, they cannot be created.
	Bridges runtime.Bridges
	// Plugins are the managed plugins. If nil, none can be installed.
	Plugins runtime.Plugins
	// Trust may be nil: then every image may run.
	Trust Trust
	Log   *slog.Logger
	// DaemonID and DaemonName appear in the daemon's own events.
	DaemonID, DaemonName string
	// DataRoot is the directory whose file system managers are told about.
	DataRoot string
	// Machine holds the host checks. It may be nil.
	Machine *checks.List
}

// API serves one node's endpoints.
type API struct {
	engine runtime.Engine
	log    *slog.Logger
	cfg    Config
	runs   attachedRuns

	mu     sync.Mutex
	recent []events.Message
	subs   map[*subscriber]struct{}
}

type subscriber struct {
	messages chan events.Message
	errs     chan error
}

// New returns an API; register its routes and run it.
func New(cfg Config) *API {
	return &API{engine: scopedEngine{cfg.Engine}, log: cfg.Log, cfg: cfg, subs: map[*subscriber]struct{}{}}
}

// Run gathers local events until ctx ends.
func (a *API) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		messages, errs := a.engine.Events(ctx)
		if err := a.gather(ctx, messages, errs); err != nil && ctx.Err() == nil {
			a.log.Warn("lost the events of the container runtime, reading them again", slog.Any("error", err))
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
			}
		}
	}
	return nil
}

func (a *API) gather(ctx context.Context, messages <-chan events.Message, errs <-chan error) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-errs:
			return err
		case m, ok := <-messages:
			if !ok {
				return nil
			}
			if name := m.Actor.Attributes["name"]; m.Type == events.NetworkEventType && m.Actor.ID == "" && netspec.PredefinedNetwork(name) {
				m.Actor.ID = localID(a.cfg.DaemonID, name)
			}
			a.emit(m)
		}
	}
}

func (a *API) emit(m events.Message) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.recent) >= remembered {
		a.recent = append(a.recent[:0:0], a.recent[len(a.recent)-remembered+1:]...)
	}
	a.recent = append(a.recent, m)
	for s := range a.subs {
		select {
		case s.messages <- m:
		default:
			s.errs <- fmt.Errorf("the client is more than %d events behind", subscriberQueue)
			delete(a.subs, s)
		}
	}
}

// Reloaded emits the event that the daemon has read its configuration again.
func (a *API) Reloaded() {
	now := time.Now()
	a.emit(events.Message{
		Type: events.DaemonEventType, Action: events.ActionReload, Scope: "local",
		Actor: events.Actor{ID: a.cfg.DaemonID, Attributes: map[string]string{"name": a.cfg.DaemonName}},
		Time:  now.Unix(), TimeNano: now.UnixNano(),
	})
}

// Events streams what happens on this node until ctx ends.
func (a *API) Events(ctx context.Context) (<-chan events.Message, <-chan error) {
	s := &subscriber{messages: make(chan events.Message, subscriberQueue), errs: make(chan error, 1)}
	a.mu.Lock()
	a.subs[s] = struct{}{}
	a.mu.Unlock()
	context.AfterFunc(ctx, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.subs, s)
	})
	return s.messages, s.errs
}

// Replay returns the events since a time, oldest first, as far as remembered.
func (a *API) Replay(sinceNano int64) []events.Message {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out []events.Message
	for _, m := range a.recent {
		if m.TimeNano >= sinceNano {
			out = append(out, m)
		}
	}
	return out
}

// target returns the object that a request is about.
func target(r *http.Request) string { return r.PathValue("name") }

// writeLine sends one JSON object of a stream.
func writeLine(w interface{ Write([]byte) (int, error) }, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = w.Write(append(data, '\r', '\n'))
	return err
}
