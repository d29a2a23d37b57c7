package agent

import (
	"context"
	"log/slog"
	"strings"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// pull makes one of the task's images available. A tag without a digest falls back to the local copy if the registry
// fails, so that tasks can restart during a registry outage. If that copy was pulled, the task's status notes it.
func (m *managed) pull(ctx context.Context, spec *api.ContainerSpec) error {
	if m.w.usesGitImage(spec) {
		return m.w.cfg.GitImage.Load(ctx)
	}
	teller := progressPuller{m.w.puller, m.reportProgress, m.w.cfg.Clock}
	engine, copied := &lastPull{Puller: teller}, teller.counter(ctx, "copying from another node: ")
	pulling, _ := m.current()
	if err := m.w.pulls.pullForTask(ctx, pulling, engine, spec, copied, m.log); err != nil || engine.err == nil ||
		strings.Contains(spec.GetImage(), "@") {
		return err
	}
	if _, pulled, _ := m.w.cfg.Engine.LocalImage(ctx, spec.GetImage()); pulled {
		m.log.Warn("using a copy of the image that may be out of date", slog.String("image", spec.GetImage()), slog.Any("error", engine.err))
		m.imageNote = " from the node's copy of the image, which may be out of date (" + pullError(spec.GetImage(), engine.err).Error() + ")"
	}
	return nil
}

// lastPull is an engine that remembers the outcome of its last pull.
type lastPull struct {
	Puller

	err error
}

// Pull implements Puller.
func (e *lastPull) Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	e.err = e.Puller.Pull(ctx, ref, platform, auth, progress)
	return e.err
}
