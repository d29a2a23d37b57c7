//go:build linux && !client

package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	ctdlog "github.com/containerd/log"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/node"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/dataroot"
	"github.com/skep-dev/skep/internal/platform/memory"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/platform/systemd"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/dataplane"
	wireguard "github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard/device"
	"github.com/skep-dev/skep/internal/worker/gitimage"
	"github.com/skep-dev/skep/internal/worker/gossip"
	"github.com/skep-dev/skep/internal/worker/keeper"
	"github.com/skep-dev/skep/internal/worker/router"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd"
	"github.com/skep-dev/skep/internal/worker/usagelog"
)

// runDaemon is `skep daemon`: it takes its directories, and runs the node until ctx ends.
func runDaemon(ctx context.Context, d daemonconfig.Daemon) error {
	level := new(slog.LevelVar)
	log, err := logger(d, level)
	if err != nil {
		return err
	}
	// Process memory holds keys and secrets: disable core dumps, and let only root inspect it.
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("disable core dumps: %w", err)
	}
	executable, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find own program: %w", err)
	}
	companions := programs.New(executable, os.Getenv("PATH"))
	if _, err := companions.Find(programs.Required(d.Containerd != "")...); err != nil {
		return err // before anything is made that would have to be removed
	}
	if len(d.Unused) > 0 {
		log.Warn("the configuration file has Docker settings that Skep ignores", slog.String("file", d.Config),
			slog.String("settings", strings.Join(d.Unused, "; ")))
	}
	// containerd's client logs every registry attempt; errors are returned to us anyway.
	if err := ctdlog.SetLevel("warn"); err != nil {
		return fmt.Errorf("set log level: %w", err)
	}
	release, err := node.Lock(d.DataRoot, d.ExecRoot)
	if err != nil {
		return err
	}
	defer release()
	if dataroot.ReleaseReserve(d.DataRoot) {
		log.Error("the disk is full: the daemon starts on its reserved space. Make room", slog.String("data_root", d.DataRoot))
	}
	crash, err := dataroot.MarkRunning(d.DataRoot, time.Now())
	if err != nil {
		log.Warn("a crash of this daemon may go unnoticed", slog.Any("error", err))
	}
	err = runNode(ctx, d, daemonProcess{log: log, level: level, executable: executable, companions: companions, crash: crash})
	if err := dataroot.MarkStopped(d.DataRoot); err != nil { // not deferred, because a panic is a crash
		log.Warn("the next daemon will report this stop as a crash", slog.Any("error", err))
	}
	return err
}

// daemonProcess is what runDaemon has set up.
type daemonProcess struct {
	log        *slog.Logger
	level      *slog.LevelVar
	executable string
	companions programs.Finder
	crash      nodespec.Incident
}

// runNode builds the parts that are chosen by flags, and runs the node until ctx ends.
func runNode(ctx context.Context, d daemonconfig.Daemon, p daemonProcess) error {
	log, executable, companions := p.log, p.executable, p.companions
	unit := systemd.Find(os.Getenv(notifySocket))
	if err := os.Unsetenv(notifySocket); err != nil {
		return fmt.Errorf("unset systemd's notification socket: %w", err)
	}
	hostname, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("find host name: %w", err)
	}
	bridge, _ := netip.ParsePrefix(d.BridgeIP) // validated by judgeSettings; empty gives the zero prefix
	registry := prometheus.NewRegistry()
	keep, err := keeper.New(keeper.Config{
		Program: outliving(companions, executable, keeper.Command),
		Socket:  filepath.Join(d.ExecRoot, "keeper.sock"),
		LogFile: filepath.Join(d.DataRoot, "network", "keeper.log"),
		Log:     log,
	})
	if err != nil {
		return err
	}
	networks, err := d.NetworkDefaults()
	if err != nil {
		return err
	}
	network, err := dataplane.New(dataplane.Config{
		Dir:        filepath.Join(d.DataRoot, "network"),
		ExecDir:    filepath.Join(d.ExecRoot, "netns"),
		Address:    bridge,
		Settings:   networkSettings(networks),
		NoFastPath: d.NoFastPath,
		Keeper:     keep,
		WireGuard:  outliving(companions, executable, wireguard.Command),
		Log:        log,
		Registerer: registry,
	})
	if err != nil {
		return err
	}
	history := usagelog.New(filepath.Join(d.DataRoot, "history"), log)
	https := router.New(router.Config{
		History:    history,
		Programs:   companions,
		ExecDir:    filepath.Join(d.ExecRoot, "router"),
		Dir:        filepath.Join(d.DataRoot, "router"),
		Network:    network,
		Log:        log,
		Registerer: registry,
	})
	attachments := agent.NewAttachments(network, network)
	generic, err := d.GenericResources()
	if err != nil {
		return err
	}
	settings, err := engineSettings(&d)
	if err != nil {
		return err
	}
	var dockerSocket *server.DockerSocket
	if d.DockerSocket != "" && !slices.Contains(d.Hosts, "unix://"+d.DockerSocket) {
		// Before containers are started, which may mount it.
		dockerSocket, err = server.OpenDockerSocket(ctx, d.DockerSocket, d.Group, log)
		if err != nil {
			return err
		}
		defer dockerSocket.Close()
	}
	leaveUnit := func() {
		if err := unit.Release(); err != nil {
			log.Warn("processes that outlive the daemon stay in its systemd unit", slog.Any("error", err))
		}
	}
	leaveUnit()
	defer leaveUnit()
	if parent := unit.Containers(); parent != "" && d.CgroupParent == daemonconfig.DefaultCgroupParent {
		d.CgroupParent = parent
	}
	engine, err := containerd.New(ctx, containerd.Config{
		Root:         d.DataRoot,
		State:        filepath.Join(d.ExecRoot, "c"),
		Address:      d.Containerd,
		Programs:     companions,
		Namespace:    namespace(d),
		Runtime:      d.Runtime,
		CgroupParent: d.CgroupParent,
		PluginDirs:   d.PluginDirs,
		Settings:     settings,
		RemoveUnused: d.RemoveUnusedImages,
		Network:      attachments,
		Log:          log,
		Registerer:   registry,
	})
	if err != nil {
		return err
	}
	machine := checks.New(slices.Concat(checks.Machine(checks.ReadSystem("/"), d.DataRoot), engine.Checks(), network.Checks())...)
	reload := make(chan struct{}, 1)
	var cancel context.CancelCauseFunc
	ctx, cancel = endWith(ctx)
	defer cancel(nil)
	go relaySignals(ctx, cancel, reload)
	go memory.Spare(ctx)
	gossiped := gossip.New(gossip.Config{Log: log, Registerer: registry})
	checked := make(chan error, 1)
	go func() {
		var group errgroup.Group
		group.Go(func() error { return keep.Run(ctx) })
		group.Go(func() error { return https.Run(ctx) })
		group.Go(func() error { return network.Run(ctx) })
		group.Go(func() error { return network.Publish(ctx, gossiped) })
		group.Go(func() error { return gossiped.Run(ctx) })
		checked <- group.Wait()
	}()
	built := thisBuild()
	err = node.Run(ctx, node.Config{
		// The machine and the program.
		Hostname:   hostname,
		Version:    built.version,
		Commit:     built.commit,
		BuildTime:  built.time,
		Machine:    machine,
		Crash:      p.crash,
		Executable: executable,
		GitImage:   &gitimage.Provider{Images: engine, Programs: companions, Executable: executable, Version: built.version},
		// Settings from flags.
		DataRoot:      d.DataRoot,
		ExecRoot:      d.ExecRoot,
		Hosts:         d.Hosts,
		Group:         d.Group,
		DockerSocket:  dockerSocket,
		PrivatePaths:  append([]string{d.Config, d.DockerSocket, d.Containerd, d.BackupDir}, d.CustomPluginDirs()...),
		TLSCert:       d.TLSCert,
		TLSKey:        d.TLSKey,
		TLSCACert:     d.TLSCACert,
		AnyClient:     !d.TLSVerify,
		Clear:         !d.TLS,
		Roles:         d.Roles,
		AdvertiseAddr: d.AdvertiseAddr,
		ListenAddr:    d.ListenAddr,
		ShareLayers:   d.ShareLayers,
		Labels:        d.Labels,
		Generic:       generic,
		Registries:    registryFacts(&d),
		MetricsAddr:   d.MetricsAddr,
		UIAddr:        d.UIAddr,
		AuditLog:      auditLogConfig(&d),
		StopTasks:     d.StopTasks,
		LogRetention:  d.LogRetention,
		Ready: func() {
			if err := unit.Ready(); err != nil {
				log.Error("cannot notify systemd that the daemon is ready", slog.Any("error", err))
			}
			leaveUnit()
		},
		Stopping: func(atMost time.Duration) {
			if err := unit.Stopping(atMost); err != nil {
				log.Warn("systemd may not wait for the containers", slog.Any("error", err))
			}
		},
		UnlockProvider: d.UnlockProvider,
		Debug:          d.LogLevel == "debug",
		Backups:        recovery.BackupConfig{Keys: d.BackupKeys, Dir: d.BackupDir, Keep: d.BackupKeep},
		Reload:         reload,
		Reread:         reread(&d, p.level, engine, network, log),
		Log:            log,
		Registry:       registry,
		// The worker's parts.
		Engine:           engine,
		Plugins:          engine.PluginFinder(),
		PluginsChanged:   engine.Plugins().Changed(),
		ManagedPlugins:   engine.Plugins(),
		Networks:         network,
		Bridges:          network,
		Abilities:        func() []string { return append(network.Labels(), https.Labels()...) },
		AbilitiesChanged: network.LabelsChanged(),
		Gossip:           gossiped,
		Attachments:      attachments,
		Leases:           keep,
		Router:           https,
		History:          history,
	})
	withTasks := d.StopTasks || errors.Is(context.Cause(ctx), node.ErrStopTasks)
	cancel(nil)
	err = errors.Join(err, <-checked)
	if withTasks {
		ctx := context.WithoutCancel(ctx)
		err = errors.Join(err, https.End(ctx), network.Destroy(ctx), keep.End(ctx))
	}
	return errors.Join(err, network.Close(), keep.Close())
}

// notifySocket is the environment variable that holds the address of systemd's notification socket.
const notifySocket = "NOTIFY_SOCKET"

// endWith returns a context for the daemon that is canceled after ctx, which a signal cancels. If the host is
// shutting down, the cause is ErrStopTasks: containers have their network and mounts only until the daemon exits.
func endWith(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	daemon, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if systemd.MachineStops(daemon) {
			cancel(node.ErrStopTasks)
			return
		}
		cancel(nil)
	})
	context.AfterFunc(daemon, func() { stop() })
	return daemon, cancel
}

// outliving returns the command line of a process that outlives the daemon. It uses skep-keeper, or
// this executable if skep-keeper is not installed.
func outliving(companions programs.Finder, executable, command string) []string {
	if small, err := companions.Find(programs.Keeper); err == nil {
		return []string{small[0], command}
	}
	return []string{executable, command}
}

// namespace returns the daemon's containerd namespace. A shared containerd may serve several
// daemons, each of which would remove resources that it does not know, so each gets its own.
func namespace(d daemonconfig.Daemon) string {
	if d.Containerd == "" {
		return "skep"
	}
	sum := sha256.Sum256([]byte(filepath.Clean(d.DataRoot)))
	return "skep-" + hex.EncodeToString(sum[:4])
}

// relaySignals turns SIGHUP into a configuration reload request, and SIGUSR1 into a
// shutdown of the daemon and its tasks, until ctx ends.
func relaySignals(ctx context.Context, cancel context.CancelCauseFunc, reload chan<- struct{}) {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGHUP, syscall.SIGUSR1)
	defer signal.Stop(signals)
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-signals:
			if s == syscall.SIGUSR1 {
				cancel(node.ErrStopTasks)
				return
			}
			select {
			case reload <- struct{}{}:
			default: // a reload is already pending
			}
		}
	}
}
