package agent

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/volume"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/platform/tunnel"
	"github.com/skep-dev/skep/worker/runtime"
)

// Engine is the part of a container runtime that tasks need.
type Engine interface {
	runtime.Containers
	runtime.Inspector
	Logs(ctx context.Context, id string, opts runtime.LogOptions, write func(runtime.LogLine) error) error
	Disconnect(ctx context.Context, id string, from runtime.OverlayRequest) error
	Execs
	Storage
}

// Storage is the part of an engine that has images and volumes.
type Storage interface {
	Images
	runtime.VolumeIdentifier
	ListVolumes(ctx context.Context) ([]*volume.Volume, error)
}

// Execs is the part of an engine that runs commands in containers.
type Execs interface {
	ExecCreate(ctx context.Context, id string, config *container.ExecCreateRequest) (execID string, err error)
	ExecStart(ctx context.Context, execID string, io runtime.Stdio) error
	ExecInspect(ctx context.Context, execID string) (*container.ExecInspectResponse, error)
}

// Images is the part of an engine that has images.
type Images interface {
	Puller
	runtime.ImageSharer
	// Signatures is that of runtime.Registries.
	Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error)
}

// Config is what an Agent works with. All fields are required but Keys, Networks,
// Attachments, Trust, Leases, Tunnels, Clock and Registerer.
type Config struct {
	NodeID   string
	Hostname string
	// Dir holds the task database.
	Dir string
	// Keys seal the task database; nil leaves it in the clear.
	Keys   Keys
	Engine Engine
	// Connect reaches a manager for one session; done gives the connection back and says
	// whether the agent itself ended the session, to open another one.
	Connect func(ctx context.Context) (conn grpc.ClientConnInterface, done func(again bool), err error)
	// Describe returns the node's description.
	Describe func(ctx context.Context) (*api.NodeDescription, error)
	// Networks programs the swarm's networks. Nil for a node that can run no task of them.
	Networks Networks
	// Attachments connects containers that are no tasks to networks of the swarm. Nil for a
	// node that has no such containers.
	Attachments *Attachments
	// Trust checks the images of such containers. Nil for a node that has none.
	Trust *Trust
	// Leases ends fenced tasks that no manager hears of. Nil for a node that cannot: then the
	// managers replace no fenced task of it before they know more.
	Leases Leases
	// Tunnels serve what managers ask this node for, by the names of the handlers.
	Tunnels map[string]tunnel.Handler
	// OnSession hears every message of the session: managers, the node itself, the root.
	OnSession func(*api.SessionMessage)
	// Clock stamps what the agent reports; nil means time.Now. The agent waits without it.
	Clock      func() time.Time
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

const (
	callTimeout  = 5 * time.Second
	backoffBase  = 100 * time.Millisecond
	backoffLimit = 8 * time.Second
	// backoffNews is worth telling: a manager that starts takes about a second to answer its own node.
	backoffNews = time.Second
	// describeEvery is how often the description is compared with what was reported.
	describeEvery = 20 * time.Second
)

// Agent is one node's agent.
type Agent struct {
	cfg    Config
	worker *worker
	fence  *fence // nil without leases
	// described wakes the session when the description may have changed.
	described chan struct{}
	// volumesReported belongs to the session.
	volumesReported bool
	contact         contact
	faults          faults

	mu        sync.Mutex
	conn      grpc.ClientConnInterface // of the session of now, else nil
	id        string                   // of the last session
	connected chan struct{}            // closed when conn is set
	leaving   chan struct{}            // closed when the managers were told that this node leaves
	telling   sync.WaitGroup           // calls that need conn after its session; added to under mu
}

// New returns an Agent that does nothing before Run.
func New(cfg Config) *Agent {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	a := &Agent{cfg: cfg, described: make(chan struct{}, 1), connected: make(chan struct{}), leaving: make(chan struct{})}
	a.cfg.Tunnels = a.withOwn(cfg.Tunnels)
	return a
}

// setConn notes the connection and id of a session.
func (a *Agent) setConn(conn grpc.ClientConnInterface, id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.conn, a.id = conn, id
	a.contact.established()
	close(a.connected)
}

// dropConn notes that a session is over. Then its connection may be closed.
func (a *Agent) dropConn() {
	a.mu.Lock()
	a.conn, a.connected = nil, make(chan struct{})
	a.mu.Unlock()
	a.telling.Wait()
}

// DescriptionChanged tells the manager soon what changed, for example the certificate.
func (a *Agent) DescriptionChanged() {
	select {
	case a.described <- struct{}{}:
	default:
	}
}

// Run resumes the tasks of the database and keeps a session with some manager until ctx
// ends. Tasks keep running then.
func (a *Agent) Run(ctx context.Context) error {
	db, err := openDatabase(a.cfg.Dir, a.cfg.Keys)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	a.worker = newWorker(ctx, &a.cfg, db)
	a.worker.detach, a.worker.claim = a.detach, a.claim
	a.worker.pulls.swarm = a.TakeImage
	defer func() {
		cancel()
		a.worker.wait()
		if err := db.close(); err != nil {
			a.cfg.Log.Error("close task database", slog.Any("error", err))
		}
	}()
	a.cfg.Attachments.bind(a)
	defer a.cfg.Attachments.bind(nil)
	a.cfg.Trust.bind(a)
	defer a.cfg.Trust.bind(nil)
	if a.cfg.Leases != nil {
		a.fence = newFence(&a.cfg, a.worker)
		a.worker.fence = a.fence
	}
	a.worker.resume()
	if a.fence != nil {
		a.fence.resume(ctx)
	}
	session, backoff := "", time.Duration(0)
	a.contact.failed(nil)
	for ctx.Err() == nil {
		if a.left() {
			<-ctx.Done()
			return nil
		}
		if backoff > 0 {
			wait := time.NewTimer(rand.N(backoff))
			select {
			case <-ctx.Done():
				wait.Stop()
				return nil
			case <-wait.C:
			}
		}
		registered, err := a.session(ctx, &session)
		if ctx.Err() != nil {
			return nil
		}
		a.contact.failed(err)
		if registered {
			backoff = 0
		}
		backoff = min(backoffBase+2*backoff, backoffLimit)
		level := slog.LevelDebug
		if !registered && backoff > backoffNews {
			level = slog.LevelInfo
		}
		a.cfg.Log.Log(ctx, level, "session ended, looking for a manager", slog.Any("error", err), slog.Duration("backoff", backoff))
	}
	return nil
}

// errDescribed ends a session to open one with a new description.
var errDescribed = errors.New("the node's description changed")

// group runs functions until the first returns, then ends the others.
type group struct {
	sync.WaitGroup
	cancel context.CancelCauseFunc
}

func (g *group) run(f func() error) {
	g.Go(func() { g.cancel(f()) })
}
