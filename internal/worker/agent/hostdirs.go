package agent

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/hostfs"
)

// awaitDirectories repeats provideDirectories for as long as the task must wait, without pulling its images again.
func (m *managed) awaitDirectories(ctx context.Context, task *api.Task, within map[string]string) error {
	for {
		err := m.w.provideDirectories(ctx, task, within)
		if err == nil || !temporary(err) {
			return err
		}
		if now := m.status(); ctx.Err() == nil && now.GetErr() != err.Error() {
			s := newStatus(now, now.GetState(), m.w.cfg.Clock())
			reason.SetError(s, err.Error(), reason.OfError(err))
			m.record(s)
		}
		if err := backoff.Sleep(ctx, volumesRetry); err != nil {
			return err
		}
	}
}

// provideDirectories creates the directories in a task's volumespec.HostDirsLabel if the leader allows it. It returns a
// temporary error while the task must wait for one. within is the result of confined.
func (w *worker) provideDirectories(ctx context.Context, task *api.Task, within map[string]string) error {
	dirs := hostdirs.Labeled(task.GetServiceAnnotations(), task.GetSpec())
	if len(dirs) == 0 {
		return nil
	}
	sources := requiredSources(task, within)
	existing, err := hostfs.Existing(ctx, slices.Concat(dirs, slices.Collect(maps.Keys(sources))))
	if err != nil {
		return err
	}
	// A task that cannot run here must not tie its service to this node.
	for _, source := range slices.Sorted(maps.Keys(sources)) {
		labeled := slices.ContainsFunc(dirs, func(dir string) bool { return hostpath.Within(dir, source) })
		if existing[source] != source && !labeled {
			return model.Invalidf("invalid mount config for type \"bind\": bind source path does not exist: %s", source)
		}
	}
	claim := &skepv1.ClaimDirectoriesRequest{TaskId: task.GetId(), Existing: existing}
	missing := slices.DeleteFunc(dirs, func(dir string) bool { return existing[dir] == dir })
	if err := w.claimDirectories(ctx, claim); err != nil || len(missing) == 0 {
		return err
	}
	for _, dir := range missing {
		if err := hostfs.Create(ctx, dir, sources[dir]); err != nil {
			return err
		}
		existing[dir] = dir
	}
	return w.claimDirectories(ctx, claim)
}

// requiredSources returns the sources of a task's bind mounts that must exist, each with its entry in within.
func requiredSources(task *api.Task, within map[string]string) map[string]string {
	sources, labeled := map[string]string{}, volumespec.HostDirs(task.GetServiceAnnotations().GetLabels())
	for _, m := range task.GetSpec().GetContainer().GetMounts() {
		source := path.Clean(m.GetSource())
		optional := m.GetBindOptions().GetCreatemountpoint() && !slices.Contains(labeled, source)
		if m.GetType() == api.Mount_BIND && !optional && !strings.Contains(source, "{{") {
			sources[source] = within[path.Clean(m.GetTarget())]
		}
	}
	return sources
}

// claimDirectories sends a claim over the connection of the session. Its errors are temporary.
func (a *Agent) claimDirectories(ctx context.Context, req *skepv1.ClaimDirectoriesRequest) error {
	conn, err := a.connection(ctx)
	if err != nil {
		return model.Errorf(model.Unavailable, "claim the task's directories: %v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	switch resp, err := skepv1.NewNodeVolumesClient(conn).ClaimDirectories(ctx, req); {
	case err != nil:
		return model.Errorf(model.Unavailable, "claim the task's directories: %v", err)
	case resp.GetWait() != "":
		return reason.Wrap(model.Errorf(model.Unavailable, "%s", resp.GetWait()), reason.New(reason.DirectoryMissing))
	default:
		return nil
	}
}
