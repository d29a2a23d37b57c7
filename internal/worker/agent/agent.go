package agent

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/volume"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/worker/hostfs"
	"github.com/skep-dev/skep/internal/worker/layers"
	"github.com/skep-dev/skep/internal/worker/logarchive"
	"github.com/skep-dev/skep/internal/worker/runtime"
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

// Storage is the part of an engine that manages images and volumes.
type Storage interface {
	Images
	Volumes
}

// Volumes is the part of an engine that manages volumes.
type Volumes interface {
	runtime.VolumeIdentifier
	runtime.VolumeContents
	runtime.VolumeTransfers
	runtime.VolumeGuard
	ListVolumes(ctx context.Context) ([]*volume.Volume, error)
	RemoveVolume(ctx context.Context, name string, force bool) error
}

// Execs is the part of an engine that runs commands in containers.
type Execs interface {
	ExecCreate(ctx context.Context, id string, config *container.ExecCreateRequest) (execID string, err error)
	ExecStart(ctx context.Context, execID string, io runtime.Stdio) error
	ExecInspect(ctx context.Context, execID string) (*container.ExecInspectResponse, error)
	runtime.AttachWaiter
}

// Images is the part of an engine that manages images.
type Images interface {
	Puller
	runtime.ImageSharer
	// Digest is as in runtime.ImageEditor.
	Digest(ctx context.Context, ref string, auth *registry.AuthConfig) (string, error)
	// Signatures is as in runtime.Registries.
	Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error)
}

// Config configures an Agent. All fields are required except Keys, Networks, Plugins, Attachments, Trust, Leases, Tunnels,
// Peers, CSIPlugins, LogArchive, GitImage, Clock and Registerer.
type Config struct {
	NodeID   string
	Hostname string
	// Dir holds the task database.
	Dir string
	// Docker redirects the bind mounts of Docker's directories, as the engine does.
	Docker hostfs.Docker
	// LogArchive keeps the logs of removed tasks.
	LogArchive *logarchive.Archive
	// GitImage provides the image of git jobs; nil for a node that does not.
	GitImage GitImage
	// Keys encrypt the task database; nil leaves it unencrypted.
	Keys   Keys
	Engine Engine
	// Connect connects to a manager for one session. done releases the connection; again is true if the agent ended
	// the session itself in order to open a new one.
	Connect func(ctx context.Context) (conn grpc.ClientConnInterface, done func(again bool), err error)
	// Peers exchanges image layers with other nodes; nil for a node that does not.
	Peers Peers
	// Describe returns the node's description.
	Describe func(ctx context.Context) (*api.NodeDescription, error)
	// Networks programs the swarm's networks. It is nil if the node cannot run tasks on them.
	Networks Networks
	// Plugins installs the plugins of services; nil for a node that cannot.
	Plugins runtime.ServicePlugins
	// Router is the HTTPS router; nil for a node without one.
	Router Router
	// Memory measures tasks and the node; nil for a node that cannot.
	Memory MemorySource
	// Attachments connects standalone containers to swarm networks. It is nil if the node has no such containers.
	Attachments *Attachments
	// Trust verifies the images of standalone containers. It is nil if the node has none.
	Trust *Trust
	// Leases stops fenced tasks when the node loses contact with the managers. It is nil if the node cannot do so;
	// the managers then cannot rely on lease expiry to replace the node's fenced tasks.
	Leases Leases
	// Tunnels are the handlers for tunnels that managers open to this node, by name.
	Tunnels map[string]tunnel.Handler
	// SocketDir holds the API sockets of tasks. Remount gives running containers a socket that was created again; it may be
	// nil.
	SocketDir string
	Remount   func(ctx context.Context, socket string)
	// CSIDir holds the sockets of the CSI drivers that are tasks, and their mounts. It must be on a shared mount.
	CSIDir string
	// CSIPlugins finds the CSI drivers that are managed plugins; the zero value finds none.
	CSIPlugins plugin.Finder
	// Revoked, if set, reports whether this node is a manager that the others have removed.
	Revoked func() bool
	// ReadableBackups, if set, returns the backups of the swarm that this node has together with their key, or nil.
	ReadableBackups func() *skepv1.ReadableBackups
	// OnSession is called with every session message, which carries the managers, this node and the root CA.
	OnSession func(*api.SessionMessage)
	// Clock provides the timestamps in reports; nil means time.Now. Timers do not use it.
	Clock      func() time.Time
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

const (
	callTimeout  = 5 * time.Second
	backoffBase  = 100 * time.Millisecond
	backoffLimit = 8 * time.Second
	// backoffLogThreshold is the backoff above which failures are logged at info level. A starting manager takes about a
	// second to respond to its own node.
	backoffLogThreshold = time.Second
	// describeEvery is how often the description is compared with what was reported.
	describeEvery = 20 * time.Second
)

// Agent is one node's agent.
type Agent struct {
	cfg    Config
	worker *worker
	fence  *fence         // nil without leases
	layers *layers.Client // nil without Peers
	// described wakes the session when the description may have changed.
	described chan struct{}
	contact   contact
	faults    faults
	// backupLocks are those of lockBackup. unpacking is the size of the backups that restore tests are writing to disk.
	backupLocks keyed.Locks
	unpacking   atomic.Uint64
	// pauses are the locks of package quiesce.
	pauses keyed.Locks
	// mustReportVolumes is set when the leader may not know the volumes although they are as last reported.
	mustReportVolumes atomic.Bool

	mu           sync.Mutex
	conn         grpc.ClientConnInterface // of the current session, or nil
	id           string                   // of the last session
	connected    chan struct{}            // closed when conn is set
	leaving      chan struct{}            // closed when Leave is called
	pendingCalls sync.WaitGroup           // calls that use conn beyond its session; Add under mu
}

// New returns an Agent that does nothing before Run.
func New(cfg Config) *Agent {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	a := &Agent{cfg: cfg, described: make(chan struct{}, 1), connected: make(chan struct{}), leaving: make(chan struct{})}
	a.cfg.Tunnels = a.withOwn(cfg.Tunnels)
	if cfg.Peers != nil {
		a.layers = &layers.Client{Leader: a.imagesClient, Connect: cfg.Peers.Connect, Log: cfg.Log}
	}
	return a
}

// setConn records the connection and ID of a new session.
func (a *Agent) setConn(conn grpc.ClientConnInterface, id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.conn, a.id = conn, id
	a.contact.established()
	close(a.connected)
}

// dropConn records the end of a session, and returns when its connection may be closed.
func (a *Agent) dropConn() {
	a.mu.Lock()
	a.conn, a.connected = nil, make(chan struct{})
	a.mu.Unlock()
	a.pendingCalls.Wait()
}

// DescriptionChanged signals that the node's description, such as its certificate, may have changed and should be
// sent to the manager.
func (a *Agent) DescriptionChanged() {
	select {
	case a.described <- struct{}{}:
	default:
	}
}

// Run resumes the tasks in the database and maintains a session with a manager until ctx is done. Containers keep
// running after it returns.
func (a *Agent) Run(ctx context.Context) error {
	db, err := openDatabase(a.cfg.Dir, a.cfg.Keys)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	a.worker = newWorker(ctx, &a.cfg, db)
	a.worker.detach, a.worker.claim, a.worker.dialAPI = a.detach, a.claim, a.dialAPI
	a.worker.claimDirectories = a.claimDirectories
	a.worker.pulls.swarm, a.worker.puller = a.TakeImage, sharingPuller{a.cfg.Engine, a}
	defer func() {
		cancel()
		a.worker.wait()
		if err := db.close(); err != nil {
			a.cfg.Log.Error("close task database", slog.Any("error", err))
		}
	}()
	if err := a.openClusterVolumes(); err != nil {
		return err
	}
	a.cfg.Attachments.bind(a)
	defer a.cfg.Attachments.bind(nil)
	a.cfg.Trust.bind(a)
	defer a.cfg.Trust.bind(nil)
	if a.cfg.Leases != nil {
		a.fence = newFence(&a.cfg, a.worker)
		a.worker.fence = a.fence
		a.fence.load(ctx)
	}
	a.worker.resume()
	a.worker.group.Go(func() { a.worker.csi.Run(ctx) }) // after resume, or it would find no task for any volume
	a.worker.group.Go(func() { a.worker.watchAnonymous(ctx) })
	a.worker.group.Go(func() { a.watchRemoval(ctx) })
	if a.cfg.LogArchive != nil {
		a.worker.group.Go(func() { a.worker.pruneLogs(ctx) })
	}
	if a.cfg.Plugins != nil {
		a.worker.group.Go(func() { a.worker.prunePlugins(ctx) })
	}
	if a.fence != nil {
		a.fence.resume()
	}
	session, backoff := "", time.Duration(0)
	a.contact.nodeID = a.cfg.NodeID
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
		if !registered && backoff > backoffLogThreshold {
			level = slog.LevelInfo
		}
		a.cfg.Log.Log(ctx, level, "session ended, reconnecting", slog.Any("error", err), slog.Duration("backoff", backoff))
	}
	return nil
}

// errDescribed ends a session to open one with a new description.
var errDescribed = errors.New("the node's description changed")

// group runs functions concurrently and cancels the rest when the first returns.
type group struct {
	sync.WaitGroup
	cancel context.CancelCauseFunc
}

func (g *group) run(f func() error) {
	g.Go(func() { g.cancel(f()) })
}
