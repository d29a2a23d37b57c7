package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	ctdcap "github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/registry"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/worker/hostfs"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/build"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/execs"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/plugins"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/records"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/secrets"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/runtime/forwarder"
	"github.com/skep-dev/skep/internal/worker/userns"
)

const (
	snapshotter = "overlayfs"
	// parallel is the maximum number of concurrent starts, and of concurrent exits. More would only contend.
	parallel = 8
)

// Config configures an Engine. Root and Programs must be set.
type Config struct {
	// Root holds what must survive a reboot: images, records, logs, volumes.
	Root string
	// State holds sockets and other state that does not survive a reboot. Keep it short: a socket's
	// path has at most 108 bytes. Empty is Root/run.
	State string
	// Address is the socket of a running containerd. Empty means to supervise our own.
	Address string
	// Programs finds skep-containerd, containerd-shim-skep-v1 and skep-init.
	Programs programs.Finder
	// Namespace is containerd's namespace; empty is "skep".
	Namespace string
	// Runtime is "crun", "runc" or empty: crun if it passes a test, else runc.
	Runtime string
	// CgroupParent is the cgroup under which containers get theirs; empty is "/skep".
	CgroupParent string
	// CDIDirs are the directories of CDI specs; nil is CDIDirs().
	CDIDirs []string
	// PluginDirs are the directories of legacy plugins.
	PluginDirs []string
	// GroupSize is the most containers one shim serves; zero is 48.
	GroupSize int
	// Settings are the initial settings; Configure changes them.
	Settings Settings
	// Network connects containers; nil gives every container an empty network
	// namespace, except those of mode "host".
	Network runtime.Network
	// RemoveUnused removes images from registries that no container has used for so long; zero
	// keeps all.
	RemoveUnused time.Duration
	Log          *slog.Logger
	// Registerer may be nil.
	Registerer prometheus.Registerer
}

// Settings are the options that can change at run time. Changes apply to containers created or started afterwards.
type Settings struct {
	// Registries configures registry access.
	Registries registries.Settings
	// Ulimits are the limits of containers that do not set these themselves.
	Ulimits []*container.Ulimit
	// Init enables an init process by default.
	Init bool
	// NoNewPrivileges enables no-new-privileges by default.
	NoNewPrivileges bool
	// UserNSRemap is Docker's userns-remap: "default" or USER[:GROUP] runs containers in user namespaces by default.
	UserNSRemap string
	// SELinux gives containers SELinux labels, if the kernel has a policy.
	SELinux bool
	// Seccomp is the default seccomp profile, as ocispec.ReadProfile returns it for SeccompName.
	Seccomp, SeccompName string
	// ShmSize is the default size of /dev/shm in bytes; zero is 64 MiB.
	ShmSize int64
	// Log is the default log driver, and the default options of containers that use that driver.
	Log container.LogConfig
	// DNS, DNSSearch and DNSOptions are the default DNS servers, search domains and resolver options; if empty, the
	// host's are used.
	DNS                   []netip.Addr
	DNSSearch, DNSOptions []string
	// HostGateways are the addresses that host-gateway stands for; without any, the gateway of the local network.
	HostGateways []netip.Addr
	// PublishAt is the default host address for published ports of containers on the local network; the zero and
	// unspecified addresses mean all addresses.
	PublishAt netip.Addr
}

// Configure changes the settings.
func (e *Engine) Configure(s Settings) { e.settings.Store(&s) }

// Engine runs containers.
type Engine struct {
	runtime.Volumes // implemented by volumes
	runtime.VolumeIdentifier
	runtime.VolumeContents
	runtime.VolumeTransfers
	runtime.VolumeGuard
	runtime.VolumeFiles
	runtime.Standbys
	runtime.Images // implemented by images, except Pull and Load
	runtime.ImageEditor
	runtime.ImageCleaner
	runtime.ImageSharer // except TakeImage

	cfg      Config
	settings atomic.Pointer[Settings] // never nil
	log      *slog.Logger
	bus      docker.Bus
	metrics  *metrics
	client   *ctd.Client

	db         *records.DB
	records    *records.Bucket // of containers
	secrets    secrets.Store
	volumes    *volumes.Store
	disks      checks.VolumeDisks
	images     *images.Store
	plugins    *plugins.Manager
	execs      *execs.Manager
	forwarder  *forwarder.Forwarder // sends logs to servers
	builder    *build.Builder
	registries *registries.Client
	own        *supervise.Containerd // nil when containerd is not ours
	// shim and init are the paths of containerd-shim-skep-v1 and skep-init.
	shim, init string
	masked     []string // host paths hidden from containers
	// capabilities returns those of this process, which never changes them.
	capabilities func() ([]string, error)

	space atomic.Pointer[spaceUsage] // nil unless space is low

	profileReplaced atomic.Bool // this process has loaded the default AppArmor profile

	idRanges      userns.Pool
	usernsSupport usernsSupport

	runtimes *runtimes
	boot     boot
	bootID   string
	groups   *groups
	starts   chan struct{}   // a slot for each start in progress
	exits    chan struct{}   // a slot for each exit in progress
	removed  chan struct{}   // has a value when a root file system was removed
	life     context.Context //nolint:containedctx // ends with Close; for work that outlives its caller
	end      context.CancelFunc
	wg       sync.WaitGroup              // goroutines that outlive their caller, and steps that Close must not cut short
	found    []func(ctx context.Context) // work that the boot must do for the containers that were loaded

	mu         sync.Mutex
	index      *docker.Index
	containers map[string]*record
	closed     bool
	halting    bool            // Halt was called: no more automatic restarts
	connected  map[string]bool // ids of containers whose network could not be freed
	keys       runtime.Keys    // nil before Unseal
	lastKeys   [][]byte        // the last result of keys.TaskKeys
}

var (
	_ runtime.Engine = (*Engine)(nil)
	_ runtime.Sealer = (*Engine)(nil)
)

// New opens an engine: it loads the records, chooses the OCI runtime and makes sure that containerd runs. If one of
// those two does not work, the engine keeps trying, and Checks reports it. Run then looks after the containers.
func New(ctx context.Context, cfg Config) (_ *Engine, err error) {
	if cfg.State == "" {
		cfg.State = filepath.Join(cfg.Root, "run")
	}
	if cfg.Namespace == "" {
		cfg.Namespace = "skep"
	}
	if cfg.Address != "" {
		cfg.Namespace, err = sharedNamespace(ctx, cfg)
		if err != nil {
			return nil, err
		}
	}
	if cfg.CgroupParent == "" {
		cfg.CgroupParent = "/skep"
	}
	if cfg.GroupSize <= 0 {
		cfg.GroupSize = 48
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	life, end := context.WithCancel(context.WithoutCancel(ctx)) // Close ends it, not the caller of New
	e := &Engine{
		cfg: cfg, log: cfg.Log, capabilities: sync.OnceValues(ctdcap.Current),
		starts: make(chan struct{}, parallel), exits: make(chan struct{}, parallel), removed: make(chan struct{}, 1),
		life: namespaces.WithNamespace(life, cfg.Namespace), end: end,
		secrets: secrets.Store{Dir: filepath.Join(cfg.State, secretsDir)},
		index:   docker.NewIndex(), containers: map[string]*record{},
		connected: map[string]bool{}, boot: boot{done: make(chan struct{}), settled: make(chan struct{})},
	}
	e.Configure(cfg.Settings)
	e.execs = execs.New(execs.Config{FIFODir: e.stateDir(execDir), SharePipes: cfg.Address == "", Background: e.background, Log: cfg.Log})
	defer func() {
		if err != nil {
			err = errors.Join(err, e.Close())
		}
	}()
	e.metrics, err = newMetrics(cfg.Registerer)
	if err != nil {
		return nil, err
	}
	for _, dir := range []string{
		cfg.Root, cfg.State, e.containerDir(""), e.secrets.Dir, e.stateDir(attachDir), e.stateDir(execDir), e.stateDir(mountDir),
		e.stateDir(shmDir),
	} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return nil, fmt.Errorf("make runtime directories: %w", err)
		}
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil, fmt.Errorf("read boot id: %w", err)
	}
	e.bootID = string(boot)
	if err := archive.Clean(e.stateDir(mountDir)); err != nil {
		return nil, err
	}
	if err := e.openRecords(); err != nil {
		return nil, err
	}
	found, err := cfg.Programs.Find(programs.Required(cfg.Address != "")...)
	if err != nil {
		return nil, err
	}
	e.shim, e.init, e.masked = found[0], found[1], throttles()
	e.runtimes = &runtimes{filterDir: filepath.Join(cfg.Root, "seccomp"), log: cfg.Log, choice: supervise.Choice{
		Name: cfg.Runtime, ForeignContainerd: cfg.Address != "", Programs: cfg.Programs, Init: e.init, Shim: e.shim, Scratch: cfg.State,
		CgroupParent: cfg.CgroupParent,
	}}
	address := cfg.Address
	if address == "" {
		e.own = supervise.New(supervise.Config{
			Dir: filepath.Join(cfg.Root, "containerd"), State: cfg.State, Program: found[2], Snapshotter: snapshotter, Log: cfg.Log,
		}, e.runtimes.last)
		address = e.own.Address()
	}
	e.client, err = newClient(address, cfg.Namespace)
	if err != nil {
		return nil, fmt.Errorf("connect to containerd at %s: %w", address, err)
	}
	e.groups = newGroups(e)
	e.registries = registries.New(func() registries.Settings { return e.settings.Load().Registries })
	e.images = images.New(images.Config{
		Client: e.client, Namespace: cfg.Namespace, Snapshotter: snapshotter, Users: e.imageUsers, Publish: e.bus.Publish,
		Unused: e.db.Bucket(images.Unused()), Inventory: e.db.Bucket(images.Inventory()), RemoveUnused: cfg.RemoveUnused,
		Registries: e.registries, TempDir: cfg.Root, Log: cfg.Log,
	})
	e.Images, e.ImageEditor, e.ImageSharer, e.ImageCleaner = e.images, e.images, e.images, e.images
	e.builder = newBuilder(e, address)
	if err := e.openPlugins(); err != nil {
		return nil, err
	}
	logs := forwarder.Local()
	logs.Go, logs.Log, logs.Plugins = e.background, cfg.Log, e.PluginFinder()
	e.forwarder = forwarder.New(logs)
	e.volumes, err = volumes.Open(volumes.Config{
		Dir: filepath.Join(cfg.Root, "volumes"), Records: e.db.Bucket(volumes.Records()), Users: e.volumeUsers, Running: e.volumeRuns,
		Publish: e.bus.Publish, Docker: hostfs.Docker{DataRoot: cfg.Root},
		RecursiveReadOnly: func() error { return e.runtimes.last().RecursiveReadOnly() }, Plugins: e.PluginFinder(), Log: cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	e.Volumes, e.VolumeIdentifier, e.VolumeTransfers, e.VolumeGuard, e.VolumeFiles = e.volumes, e.volumes, e.volumes, e.volumes, e.volumes
	e.Standbys = e.volumes
	e.VolumeContents = e.volumes
	if err := e.load(); err != nil {
		return nil, err
	}
	if err := e.startBoot(ctx); err != nil {
		return nil, err
	}
	return e, nil
}

// step begins an operation that makes or removes things on the node. Close ends the context that step
// returns, and waits until done is called.
func (e *Engine) step(ctx context.Context) (_ context.Context, done func(), err error) {
	if err := e.boot.await(ctx); err != nil {
		return nil, nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, nil, model.Errorf(model.Unavailable, "the daemon is shutting down")
	}
	e.wg.Add(1)
	ctx, cancel := context.WithCancel(e.ns(ctx))
	stop := context.AfterFunc(e.life, cancel)
	return ctx, func() {
		stop()
		cancel()
		e.wg.Done()
	}, nil
}

// Pull implements runtime.Images. It ends when Close is called, which waits for it.
func (e *Engine) Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	ctx, done, err := e.step(ctx)
	if err != nil {
		return err
	}
	defer done()
	return e.images.Pull(ctx, ref, platform, auth, progress)
}

// Load implements runtime.Images. It waits for the boot, which drops the leases of all transfers.
func (e *Engine) Load(ctx context.Context, r io.Reader) ([]string, error) {
	if err := e.boot.await(ctx); err != nil {
		return nil, err
	}
	return e.images.Load(ctx, r)
}

// PullAll implements runtime.Registries. It ends when Close is called, which waits for it.
func (e *Engine) PullAll(
	ctx context.Context, repository, platform string, auth *registry.AuthConfig, progress func(runtime.Progress),
) error {
	ctx, done, err := e.step(ctx)
	if err != nil {
		return err
	}
	defer done()
	return e.images.PullAll(ctx, repository, platform, auth, progress)
}

// Signatures implements runtime.Registries.
func (e *Engine) Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error) {
	return e.images.Signatures(ctx, ref, auth)
}

// PushAll implements runtime.Registries.
func (e *Engine) PushAll(
	ctx context.Context, repository, platform string, auth *registry.AuthConfig, progress func(runtime.Progress),
) error {
	return e.images.PushAll(ctx, repository, platform, auth, progress)
}

// Search implements runtime.Registries.
func (e *Engine) Search(ctx context.Context, term string, limit int) ([]registry.SearchResult, error) {
	return e.registries.Search(ctx, term, limit)
}

// Login implements runtime.Registries.
func (e *Engine) Login(ctx context.Context, auth registry.AuthConfig) (string, error) {
	return e.registries.Login(ctx, auth)
}

// TakeImage implements runtime.ImageSharer. It ends when Close is called, which waits for it.
func (e *Engine) TakeImage(ctx context.Context, ref string, from runtime.ImageSource, via runtime.LayerSource) error {
	ctx, done, err := e.step(ctx)
	if err != nil {
		return err
	}
	defer done()
	return e.images.TakeImage(ctx, ref, from, via)
}

// PullVia implements runtime.ImageSharer. It ends when Close is called, which waits for it.
func (e *Engine) PullVia(
	ctx context.Context, ref string, auth *registry.AuthConfig, via runtime.LayerSource, progress func(runtime.Progress),
) error {
	ctx, done, err := e.step(ctx)
	if err != nil {
		return err
	}
	defer done()
	return e.images.PullVia(ctx, ref, auth, via, progress)
}

// Run implements runtime.Engine. When it returns, the engine is closed.
func (e *Engine) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(namespaces.WithNamespace(ctx, e.cfg.Namespace))
	g.Go(func() error { return e.watchSpace(ctx) })
	g.Go(func() error { return e.volumes.ScrubStandbys(ctx) })
	select {
	case <-e.boot.done:
		e.supervise(ctx, g)
	case <-ctx.Done():
	}
	<-ctx.Done()
	err := g.Wait()
	return errors.Join(err, e.Close())
}

// supervise adds the loops that need containerd to g.
func (e *Engine) supervise(ctx context.Context, g *errgroup.Group) {
	if e.own != nil {
		g.Go(func() error { return e.own.Run(ctx, e.metrics.restarts.Inc) })
	}
	g.Go(func() error { return e.watch(ctx) })
	g.Go(func() error { return e.groups.reap(ctx) })
	g.Go(func() error { return e.keepClean(ctx) })
	g.Go(func() error { return e.freeSpace(ctx) })
	g.Go(func() error { return e.images.RemoveUnused(ctx) })
	g.Go(func() error { return e.images.KeepInventory(ctx) })
}

// Close frees everything but the containers and containerd, which run on.
func (e *Engine) Close() error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return nil
	}
	e.closed = true
	for _, c := range e.containers {
		if c.timer != nil {
			c.timer.Stop()
		}
	}
	e.mu.Unlock()
	e.end()
	if e.builder != nil {
		e.builder.Close()
	}
	e.wg.Wait()
	var errs []error
	if e.client != nil {
		errs = append(errs, e.client.Close())
	}
	if e.db != nil {
		errs = append(errs, e.db.Close())
	}
	if e.metrics != nil {
		e.metrics.unregister()
	}
	return errors.Join(errs...)
}

// Shutdown ends the plugins, our containerd and with it every container's supervision; containers
// must have been removed. It is for machines that leave Skep, and for tests.
func (e *Engine) Shutdown(ctx context.Context) error {
	if err := e.plugins.Halt(ctx); err != nil || e.own == nil {
		return err
	}
	e.groups.shutdown(e.ns(ctx))
	return e.own.Stop(ctx)
}

// background runs f in a goroutine that Close waits for. It is not run after Close.
func (e *Engine) background(f func(ctx context.Context)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return
	}
	e.wg.Go(func() { f(e.life) })
}

// ns gives ctx our namespace.
func (e *Engine) ns(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, e.cfg.Namespace)
}

func (e *Engine) containerDir(id string) string { return filepath.Join(e.cfg.Root, "containers", id) }

// Directories below Config.State. Their names are short, because the path of a socket has at most 108
// bytes.
const (
	attachDir  = "a" // shim sockets for attach
	buildDir   = "b" // what skep-buildkit keeps while it runs
	secretsDir = "f" // secrets and configs
	shmDir     = "h" // /dev/shm of containers that share theirs
	mountDir   = "m" // file systems that are mounted while files are copied or a container is created
	pluginDir  = "p" // bundles and sockets of managed plugins
	runtimeDir = "r" // what the OCI runtime keeps of containers
	execDir    = "x" // pipes of execs
)

func (e *Engine) stateDir(name string) string { return filepath.Join(e.cfg.State, name) }

// Events implements runtime.Inspector.
func (e *Engine) Events(ctx context.Context) (<-chan events.Message, <-chan error) {
	return e.bus.Subscribe(ctx)
}
