package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	asked "github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/sampler"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/dockerapi"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/dockerapi/reach"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/edge/skepapi"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/unlock"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/load"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Run runs a daemon until ctx ends. Containers keep running afterwards, unless the
// configuration stops them. The caller must hold the Lock of its directories.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Registry == nil {
		cfg.Registry = prometheus.NewRegistry()
	}
	cfg.Registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	begin := cfg.now()
	cfg.live = new(atomic.Pointer[Settings])
	cfg.live.Store(begin)
	id, err := daemonID(cfg.DataRoot)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	// The engine stops last, because the other components need it during their shutdown.
	engineCtx, stopEngine := context.WithCancel(context.WithoutCancel(ctx))
	engineDone := make(chan error, 1)
	go func() {
		err := cfg.Engine.Run(engineCtx)
		engineDone <- err
	}()
	defer func() {
		stopEngine()
		if err := <-engineDone; err != nil && !errors.Is(err, context.Canceled) {
			cfg.Log.Warn("container runtime ended", slog.Any("error", err))
		}
	}()
	roles, err := authz.ParseRoleRules(cfg.Roles)
	if err != nil {
		return fmt.Errorf("read --api-role: %w", err)
	}
	stopAudit, err := startAudit(ctx, &cfg)
	if err != nil {
		return err
	}
	defer stopAudit()
	if cfg.Machine != nil {
		usage, _ := cfg.Engine.(checks.SpaceUsage)
		cfg.Machine.Add(checks.Space(cfg.DataRoot, usage, cfg.Log))
		cfg.Machine.Add(volumeChecks(&cfg)...)
		group.Go(func() error { return cfg.Machine.Run(ctx) })
	}
	cfg.trust = new(agent.Trust)
	endpoints := local.New(local.Config{
		Engine: cfg.Engine, Bridges: cfg.Bridges, Trust: cfg.trust, Log: cfg.Log, DaemonID: id, DaemonName: cfg.Hostname,
		Plugins: cfg.ManagedPlugins, DataRoot: cfg.DataRoot,
	})
	var started atomic.Pointer[server.API] // the node joins its swarm before it has an API
	var joined atomic.Pointer[membership]
	debugRoute := endpoints.DebugRoute(func(ctx context.Context, service string, spec *api.ContainerSpec) error {
		return joined.Load().pullImage(ctx, service, spec)
	})
	cfg.tunnels = map[string]tunnel.Handler{
		reach.Handler:     reach.Server(cfg.Engine, append(endpoints.Routes(), debugRoute), cfg.Version, cfg.Log),
		reach.NodeHandler: reach.NodeServer(endpoints.ManagerRoutes(), cfg.Version, cfg.Log),

		deploylogs.Handler: func(_ context.Context, c *tunnel.Conn) error {
			return deploylogs.Serve(deploymentLogDir(cfg.DataRoot), c)
		},
		skepapi.AuditHandler: func(ctx context.Context, c *tunnel.Conn) error {
			if front := started.Load(); front != nil {
				return front.ServeAudit(ctx, c)
			}
			return model.Errorf(model.Unavailable, "it is starting")
		},
	}
	cpu := cfg.CPUSeconds
	if containers, ok := cfg.Engine.(runtime.Lister); ok && cfg.History != nil { // test engines have no resource usage
		keeper := load.New(containers, cfg.DataRoot, cfg.History)
		cfg.tunnels[asked.HistoryHandler] = keeper.ServeHistory
		cfg.tunnels[asked.Handler], cpu, cfg.Memory = keeper.Serve, keeper.CPUSeconds, keeper.Memory
		cfg.Registry.MustRegister(load.NewTaskMetrics(containers))
		group.Go(func() error { return keeper.Run(ctx) })
		group.Go(func() error { return keeper.CountEvents(ctx, cfg.Engine.Events) })
		group.Go(func() error { return cfg.History.Run(ctx) })
	}
	router, _ := cfg.Router.(load.Router)
	cfg.tunnels[sampler.Handler] = load.UsageServer(cpu, router)
	cfg.server = server.New(cfg.forServer())
	swarm := openMembership(ctx, &cfg)
	defer swarm.stop()
	joined.Store(swarm)
	cfg.Engine.KeepImages(swarm.neededImages)
	if cleaner, ok := cfg.Engine.(runtime.ImageCleaner); ok {
		cleaner.KeepReferencedImages(swarm.referencedImages)
		cleaner.FollowAutoPrune(swarm.autoPrunes)
	}
	cfg.Registry.MustRegister(newNodeFacts(swarm))
	if cfg.Machine != nil {
		cfg.Machine.Add(swarm.backups.Check())
		cfg.Machine.Add(cfg.server.Check())
	}
	facts := &daemonFacts{cfg: &cfg, id: id}
	firewall, _ := cfg.Bridges.(skepapi.Firewall)
	importer, _ := cfg.Engine.(skepapi.Importer)
	front := server.NewAPI(server.APIConfig{
		Daemon: facts, Swarm: swarm, Manager: swarm, Backups: swarm, Local: endpoints, Log: cfg.Log, Registerer: cfg.Registry,
		Roles: roles, Audit: cfg.audit, Users: cfg.server.Users(), Browsers: cfg.server.Browsers(), Firewall: firewall, UI: swarm.uiConfig(),
		Importer: importer,
	})
	started.Store(front)
	group.Go(func() error { return endpoints.Run(ctx) })
	group.Go(func() error { return front.Run(ctx) })
	if err := cfg.server.Start(ctx, group, front, swarm); err != nil {
		return err
	}
	if cfg.MetricsAddr != "" {
		const maxScrapes = 32 // each holds all metrics in memory, also for a moment after the server has ended it
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", promhttp.HandlerFor(gatherer{cfg.Registry, swarm}, promhttp.HandlerOpts{MaxRequestsInFlight: maxScrapes}))
		if err := cfg.server.StartPlain(ctx, group, cfg.MetricsAddr, mux); err != nil {
			return err
		}
	}
	group.Go(func() error {
		reloads(ctx, &cfg, func(next *Settings, roles authz.RoleRules) error {
			if err := cfg.server.Reload(next.tlsFiles()); err != nil {
				return err
			}
			cfg.live.Store(next)
			front.SetRoles(roles)
			if m := swarm.current(); m != nil {
				m.agent.DescriptionChanged()
			}
			endpoints.Reloaded()
			return nil
		})
		return nil
	})
	if cfg.UnlockProvider != "" {
		provider, err := unlock.Parse(cfg.UnlockProvider)
		if err != nil {
			return err
		}
		group.Go(func() error { return swarm.unlockByProvider(ctx, provider) })
	}
	group.Go(func() error { return swarm.unlockByPeers(ctx) })
	group.Go(func() error { return swarm.backups.Run(ctx, swarm) })
	group.Go(func() error {
		<-ctx.Done()
		swarm.leaveForNow(context.WithoutCancel(ctx), cfg.stopsTasks(ctx))
		swarm.stop()
		return nil
	})
	cfg.Log.Info("daemon is ready", slog.String("data_root", cfg.DataRoot), slog.Any("hosts", cfg.Hosts), slog.String("version", cfg.Version))
	if cfg.Ready != nil {
		cfg.Ready()
	}
	err = group.Wait()
	if cfg.stopsTasks(ctx) {
		err = errors.Join(err, stopContainers(context.WithoutCancel(ctx), &cfg))
	}
	cfg.Log.Info("daemon stopped")
	return err
}

// reloads handles configuration reload requests until ctx ends. An invalid configuration changes
// nothing.
func reloads(ctx context.Context, cfg *Config, take func(*Settings, authz.RoleRules) error) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-cfg.Reload:
		}
		reread := cfg.Reread
		if reread == nil {
			reread = func() (*Settings, error) { return cfg.now(), nil }
		}
		next, err := reread()
		var roles authz.RoleRules
		if err == nil {
			roles, err = authz.ParseRoleRules(next.Roles)
		}
		if err == nil {
			err = take(next, roles)
		}
		if err != nil {
			cfg.Log.Error("cannot reload the configuration: nothing was changed", slog.Any("error", err))
			continue
		}
		cfg.Log.Info("configuration reloaded")
		if next.Take != nil {
			next.Take()
		}
	}
}

// forServer returns the configuration of the API's listeners.
func (c *Config) forServer() server.Config {
	var uiConnections <-chan net.Conn
	if router, ok := c.Router.(interface{ UIConnections() <-chan net.Conn }); ok { // the routers of tests have no ports
		uiConnections = router.UIConnections()
	}
	return server.Config{
		Hosts: c.Hosts, Group: c.Group, DockerSocket: c.DockerSocket, Listeners: c.Listeners, AnyClient: c.AnyClient, Clear: c.Clear,
		UIAddr: c.UIAddr, LinkHost: c.linkHost(), Now: c.machine().Now, Audit: c.audit, Log: c.Log, ListenForUsers: c.listenReserved,
		UIConnections: uiConnections,
		Listen:        func(ctx context.Context, addr string) (net.Listener, error) { return c.listen(ctx, nil, addr) },
		TLSFiles:      func() server.TLSFiles { return c.now().tlsFiles() },
		SocketCreated: func(ctx context.Context, path string) { remount(ctx, c, path) },
	}
}

// remount mounts a recreated API socket into the containers that had mounted the previous one.
func remount(ctx context.Context, cfg *Config, socket string) {
	engine, ok := cfg.Engine.(interface {
		Remount(ctx context.Context, file string) error
	})
	if !ok { // the containers of tests have no mounts
		return
	}
	if err := engine.Remount(ctx, socket); err != nil {
		cfg.Log.Warn("a container that mounted the API's socket cannot reach the API until it is restarted", slog.Any("error", err))
	}
}

// daemonFacts implements dockerapi.Daemon.
type daemonFacts struct {
	cfg *Config
	id  string
}

// Facts describes the daemon.
func (d *daemonFacts) Facts() dockerapi.Facts {
	now := d.cfg.now()
	return dockerapi.Facts{
		ID: d.id, Name: d.cfg.Hostname, RootDir: d.cfg.DataRoot,
		Version: d.cfg.Version, Commit: d.cfg.Commit, BuildTime: d.cfg.BuildTime, Labels: now.Labels,
		GenericResources: convert.GenericResources(now.Generic), Debug: now.Debug,
		Registries: now.Registries, Warnings: d.warnings(),
	}
}

// warnings returns the problems found by the host checks, and the recent repairs.
func (d *daemonFacts) warnings() (texts []string) {
	for _, f := range d.cfg.Machine.Findings() {
		texts = append(texts, f.Text)
	}
	return append(texts, d.cfg.repairWarnings()...)
}

// daemonID returns the daemon's own id, made at its first start.
func daemonID(dir string) (string, error) {
	path := filepath.Join(dir, "engine-id")
	data, err := os.ReadFile(path)
	if err == nil && len(data) > 0 {
		return strings.TrimSpace(string(data)), nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read daemon id: %w", err)
	}
	id, err := model.NewID(rand.Reader)
	if err != nil {
		return "", err
	}
	return id, atomicfile.Write(path, []byte(id+"\n"), 0o600)
}
