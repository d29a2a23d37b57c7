package containerd

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/plugins"
)

const (
	// checkEvery is the interval between containerd health checks.
	checkEvery = 30 * time.Second
	// checkTimeout is the timeout of a check. It is longer than a containerd restart takes.
	checkTimeout = 10 * time.Second
)

// Checks returns the runtime's node checks, which verify that containerd, the OCI runtime and the plugins work.
func (e *Engine) Checks() []checks.Check {
	remedy := "check the containerd that --containerd names"
	if e.own != nil {
		remedy = "its log " + e.own.LogPath() + " says why"
	}
	return []checks.Check{{
		Name: "containerd", Lost: "containers cannot be started or stopped", Remedy: remedy, Fresh: checkEvery, Retry: checkTimeout,
		Probe: e.checkContainerd,
	}, {
		Name: "runtime", Lost: "no container can start", Remedy: "the daemon needs no restart afterwards", Fresh: checkEvery, Retry: checkTimeout,
		Probe: func(ctx context.Context) error { _, err := e.runtimes.current(ctx); return err },
	}, {
		Name: "plugins", Lost: "volumes, logs or secrets of a plugin are not available", Fresh: checkEvery, Probe: e.checkPlugins,
		Remedy: "restart or disable it; the log of a managed plugin is in " + filepath.Join(e.cfg.Root, plugins.DirName),
	}}
}

func (e *Engine) checkContainerd(ctx context.Context) error {
	if err := e.boot.cause(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(e.ns(ctx), checkTimeout)
	defer cancel()
	if _, err := e.client.Version(ctx); err != nil {
		return errors.New("containerd does not answer") // the error itself differs from one time to the next
	}
	if e.own != nil && e.own.CrashLooping() {
		return errors.New("containerd keeps exiting")
	}
	return nil
}
