// Command skep-buildkit builds the images of one node: it is BuildKit on the node's own containerd, so that
// results are at once among the node's images.
//
// The daemon starts it when the first build comes, and ends it when none came for a while. It is a program
// and a module of its own since BuildKit brings hundreds of modules that the daemon has no use for. What it
// needs of the daemon (network namespaces, names of images, registries) it asks at a socket: daemon.go.
//
// Its files: serve.go answers the builder's part of the Docker API, build.go and classic.go POST /build,
// cache.go what is kept between builds; worker.go puts BuildKit together.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/moby/buildkit/version"
	"github.com/sirupsen/logrus" //nolint:depguard // needed to configure BuildKit's logging
	"golang.org/x/sys/unix"
)

// config is what the daemon writes to the standard input, which it then keeps open: this process ends when
// the daemon does. worker/runtime/containerd/build has its counterpart.
type config struct {
	// Root holds the cache's records, State what need not survive this process.
	Root, State string
	// Daemon is the socket at which the daemon answers questions.
	Daemon string
	// Containerd is a socket. Images and file systems are in Namespace, unpacked by Snapshotter.
	Containerd, Namespace, Snapshotter string
	// Runtime is the path of the OCI runtime, CgroupParent the cgroup below which build steps run.
	Runtime, CgroupParent string
	// AppArmor is the profile of build steps; empty on a machine without AppArmor.
	AppArmor string
	// HostGateway is the address of this machine that build steps can reach.
	HostGateway string
	// Debug enables debug logging.
	Debug bool
}

// shutdownTimeout bounds the wait for requests at shutdown, and exitTimeout the whole shutdown:
// when the daemon is gone, nothing else stops the process and its build steps.
const (
	shutdownTimeout = 5 * time.Second
	exitTimeout     = 10 * time.Second
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "skep-buildkit:", err)
		os.Exit(1)
	}
}

func run() error {
	var cfg config
	if err := json.NewDecoder(os.Stdin).Decode(&cfg); err != nil {
		return fmt.Errorf("read configuration from the daemon (only the daemon starts this program): %w", err)
	}
	// Build steps inherit the score, so the kernel kills them before any service when memory runs out.
	if err := os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0); err != nil {
		return fmt.Errorf("set the OOM score of builds: %w", err)
	}
	nameVersion()
	debug.SetGCPercent(300) // the heap is small, and the process ends when it is idle
	logrus.SetLevel(logrus.WarnLevel)
	if cfg.Debug {
		logrus.SetLevel(logrus.DebugLevel)
	}
	// The daemon opened the socket, so it can connect before this process listens.
	listener, err := net.FileListener(os.NewFile(3, "socket"))
	if err != nil {
		return fmt.Errorf("open the daemon's socket: %w", err)
	}
	if err := prepare(&cfg); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the daemon exits, for any reason
		stop()
	}()
	s, err := newServer(ctx, &cfg)
	if err != nil {
		return err
	}
	api := &http.Server{Handler: s.routes(), ReadHeaderTimeout: time.Minute}
	served := make(chan error, 1)
	go func() { served <- api.Serve(listener) }()
	select {
	case err = <-served:
	case <-ctx.Done():
		time.AfterFunc(exitTimeout, func() {
			fmt.Fprintln(os.Stderr, "skep-buildkit: builds did not end within", exitTimeout)
			os.Exit(1)
		})
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		s.stop(end)
		err = api.Shutdown(end)
		if err != nil {
			err = api.Close()
		}
	}
	return errors.Join(err, s.close())
}

// nameVersion sets BuildKit's version, which clients query. Upstream builds set it at link time.
func nameVersion() {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return
	}
	for _, m := range info.Deps {
		if m.Path == "github.com/moby/buildkit" {
			version.Version = m.Version // as the linker does
		}
	}
}

// prepare makes the directories, and makes sure that nothing of a former process is left in them. The
// daemon gave this process namespaces of its own for mounts and processes: whatever way it ends, the kernel
// ends its build steps and removes their mounts.
func prepare(cfg *config) error {
	if os.Getpid() != 1 {
		return errors.New("the daemon must start this program in namespaces of its own")
	}
	// Network namespaces that the daemon makes later have to appear here, ours must not appear there.
	if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("isolate mounts from the host: %w", err)
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	if err := os.RemoveAll(cfg.State); err != nil {
		return fmt.Errorf("clean up after the previous process: %w", err)
	}
	// The runtime records its containers under /run; keep build steps hidden from other processes.
	notes := filepath.Join("/run", filepath.Base(cfg.Runtime))
	for _, dir := range []string{cfg.Root, cfg.State, cfg.tmp(), notes} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("make directories: %w", err)
		}
	}
	if err := unix.Mount("tmpfs", notes, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0700"); err != nil {
		return fmt.Errorf("mount %s: %w", notes, err)
	}
	// Libraries keep files there: temporary ones, and what they know of registries' tokens.
	return errors.Join(os.Setenv("TMPDIR", cfg.tmp()), os.Setenv("DOCKER_CONFIG", cfg.tmp()))
}

// tmp is where temporary files go. It is on the disk of the data root: they may be as large as a build's
// context.
func (c *config) tmp() string { return filepath.Join(c.Root, "tmp") }
