package containerd

import (
	"context"
	"path"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/pkg/apparmor"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

func isRunning(s saved) bool {
	return s.Status == container.StateRunning || s.Status == container.StatePaused
}

// Inspect implements runtime.Inspector.
func (e *Engine) Inspect(_ context.Context, ref string) (*container.InspectResponse, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.findLocked(ref)
	if err != nil {
		return nil, err
	}
	return e.inspectLocked(c), nil
}

// List implements runtime.Inspector.
func (e *Engine) List(context.Context) ([]*container.InspectResponse, error) {
	all := e.all()
	e.mu.Lock()
	defer e.mu.Unlock()
	out := make([]*container.InspectResponse, 0, len(all))
	for _, c := range all {
		if e.containers[c.id] == c {
			out = append(out, e.inspectLocked(c))
		}
	}
	return out, nil
}

func (e *Engine) inspectLocked(c *record) *container.InspectResponse {
	s := &c.saved
	argv := docker.Argv(s.Config)
	host := *s.Host
	host.Mounts, host.Links = volumes.Hide(host.Mounts), e.shownLinks(s)
	if !s.Limited {
		host.StorageOpt = nil
	}
	cfg := *s.Config
	r := &container.InspectResponse{
		ID: s.ID, Created: s.Created.Format(time.RFC3339Nano), Path: argv[0], Args: argv[1:],
		State: state(s), Image: s.ImageID, Name: "/" + s.Name, RestartCount: s.Restarts,
		ResolvConfPath: e.netFile(s.ID, netconfig.ResolvFile), HostnamePath: e.netFile(s.ID, netconfig.HostnameFile),
		HostsPath:       e.netFile(s.ID, netconfig.HostsFile),
		AppArmorProfile: ocispec.AppArmorProfile(s.Host, apparmor.HostSupports()),
		Driver:          snapshotter, Platform: "linux", HostConfig: &host, Config: &cfg,
		ProcessLabel: s.ProcessLabel, MountLabel: s.MountLabel,
		NetworkSettings: s.network().Settings(), Mounts: []container.MountPoint{},
	}
	if host.LogConfig.Type != "none" {
		r.LogPath = e.logPath(s.ID)
	}
	for _, m := range s.Mounts {
		// Those of --tmpfs are in HostConfig alone.
		if m.Type == mount.TypeTmpfs && !slices.ContainsFunc(host.Mounts, func(w mount.Mount) bool {
			return path.Clean(w.Target) == m.Destination
		}) {
			continue
		}
		r.Mounts = append(r.Mounts, m.MountPoint)
	}
	if c.running() {
		r.ExecIDs = append(r.ExecIDs, e.execs.IDs(c.id)...)
	}
	docker.Defaults{StorageDriver: snapshotter, CgroupV1: cgroupV1()}.Show(r)
	return r
}

// LogError returns why a container's log server does not accept its log; nil if it does.
func (e *Engine) LogError(containerID string) error { return e.forwarder.Fault(containerID) }

func (e *Engine) netFile(id, name string) string { return e.containerDir(id) + "/" + name }

func state(s *saved) *container.State {
	st := &container.State{
		Status: s.Status, Running: isRunning(*s) || s.Status == container.StateRestarting, Paused: s.Status == container.StatePaused,
		Restarting: s.Status == container.StateRestarting, OOMKilled: s.OOMKilled, Dead: s.Status == container.StateDead,
		Pid: s.Pid, ExitCode: s.ExitCode, Error: s.Error,
		StartedAt: s.Started.Format(time.RFC3339Nano), FinishedAt: s.Finished.Format(time.RFC3339Nano),
	}
	if isRunning(*s) {
		st.ExitCode = 0
	}
	if s.Health != nil {
		h := *s.Health
		st.Health = &h
	}
	return st
}
