package router

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/worker/router/companion"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/usagelog"
)

// Network provides the router's network namespace. *dataplane.Dataplane implements it.
type Network interface {
	// RouterNamespace returns the namespace's path, whether or not it exists.
	RouterNamespace() string
	// AttachRouter creates the namespace and connects it to exactly the given networks. It returns the IDs of those that
	// it has joined; the error explains the others.
	AttachRouter(ctx context.Context, links []runtime.OverlayRequest) (joined []string, err error)
	// DetachRouter removes the namespace, if there is one.
	DetachRouter() error
	// SetRouterPorts passes the settings with the router's ports to the checks of the host's firewalls; nil for none.
	SetRouterPorts(settings *skepv1.RouterSettings)
}

// Config configures a Router. Only Registerer is optional.
type Config struct {
	// Programs finds skep-router.
	Programs programs.Finder
	// ExecDir holds the control sockets, and Dir the logs. Both are created with the first process.
	ExecDir, Dir string
	Network      Network
	Log          *slog.Logger
	Registerer   prometheus.Registerer
	// History receives the requests to each route, unless it is nil.
	History *usagelog.Log
}

// logFile returns the path of the file that receives the output of the processes.
func (c Config) logFile() string { return filepath.Join(c.Dir, "router.log") }

// Router runs and configures the node's router processes. It implements agent.Router.
type Router struct {
	cfg     Config
	metrics *metrics
	logs    *accessLogs
	work    chan struct{} // signaled when Run has something to do
	ui      chan net.Conn // the connections for the web UI

	mu        sync.Mutex
	queue     []queued    // bounded by the caller of Apply, who waits
	instances []*instance // as last published by Run
	fault     error       // as last published by Run
	busy      []string
	changed   chan struct{} // closed and replaced when busy changes
	awaited   []string
	woken     chan struct{}        // closed and replaced when awaited changes
	failing   map[string]time.Time // when each service last had a response with a status 5xx, by ID
	failed    chan struct{}        // closed and replaced when failing grows
}

// queued is an update that waits for Run.
type queued struct {
	update *skepv1.RouterUpdate
	done   chan struct{}
}

// New returns a Router. It does nothing until Run is called.
func New(cfg Config) *Router {
	r := &Router{
		cfg: cfg, metrics: newMetrics(), logs: newAccessLogs(filepath.Join(cfg.Dir, "access"), cfg.Log),
		work: make(chan struct{}, 1), changed: make(chan struct{}), woken: make(chan struct{}),
		failing: map[string]time.Time{}, failed: make(chan struct{}), ui: make(chan net.Conn, maxHandovers),
	}
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(r.metrics)
	}
	return r
}

// Labels returns the engine label that announces the router, if its program is installed.
func (r *Router) Labels() []string {
	if _, err := r.cfg.Programs.Find(programs.Router); err != nil {
		return nil
	}
	return []string{routespec.RouterLabel + "=true"}
}

// Apply implements agent.Router. It fails only if ctx is done, because a process that does not take an update is killed.
func (r *Router) Apply(ctx context.Context, u *skepv1.RouterUpdate) error {
	done := make(chan struct{})
	r.mu.Lock()
	r.queue = append(r.queue, queued{u, done})
	r.mu.Unlock()
	r.wake()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Busy implements agent.Router.
func (r *Router) Busy() (taskIDs []string, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.busy, r.changed
}

// Awaited implements agent.RouterObserver.
func (r *Router) Awaited() (serviceIDs []string, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.awaited, r.woken
}

// Fault implements agent.Router.
func (r *Router) Fault() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.fault
}

// End stops all router processes. Run must have returned.
func (r *Router) End(ctx context.Context) error {
	var errs []error
	for _, socket := range r.sockets() {
		if err := detached.End(ctx, socket); err != nil {
			errs = append(errs, fmt.Errorf("stop skep-router: %w", err))
		}
	}
	return errors.Join(errs...)
}

// sockets returns the paths of the control sockets.
func (r *Router) sockets() []string {
	entries, _ := os.ReadDir(r.cfg.ExecDir) // missing until the first process starts
	var paths []string
	for _, e := range entries {
		paths = append(paths, filepath.Join(r.cfg.ExecDir, e.Name()))
	}
	return paths
}

func (r *Router) wake() {
	select {
	case r.work <- struct{}{}:
	default: // already signaled
	}
}

func (r *Router) takeQueue() []queued {
	r.mu.Lock()
	defer r.mu.Unlock()
	queue := r.queue
	r.queue = nil
	return queue
}

// publish records the outcome of a reconciliation.
func (r *Router) publish(instances []*instance, fault error) {
	r.mu.Lock()
	r.instances, r.fault = instances, fault
	r.mu.Unlock()
	r.refresh()
}

// observe takes a status from any process.
func (r *Router) observe(s *companion.Status) {
	r.refresh()
	r.metrics.add(&s.Report)
	for id, a := range s.Activity {
		r.noteFailures(id, a)
		r.addToHistory(a)
		r.logs.write(id, a)
	}
}

// refresh combines the last status of each process.
func (r *Router) refresh() {
	r.mu.Lock()
	defer r.mu.Unlock()
	var busy, awaited []string
	for _, i := range r.instances {
		last := i.last.Load()
		busy, awaited = append(busy, last.Busy...), append(awaited, last.Awaited...)
	}
	replace(&r.busy, &r.changed, busy)
	replace(&r.awaited, &r.woken, awaited)
}

// replace sets a sorted list of IDs, and closes and replaces its channel if that changes the list.
func replace(list *[]string, changed *chan struct{}, ids []string) {
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if !slices.Equal(ids, *list) {
		*list = ids
		close(*changed)
		*changed = make(chan struct{})
	}
}
