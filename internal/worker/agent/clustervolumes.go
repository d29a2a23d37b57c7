package agent

import (
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/csidriver"
	"github.com/skep-dev/skep/internal/worker/csinode"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The container of a task with cluster volumes is created when the task starts, not when it is prepared: until then the
// task that it replaces may have the volumes, on another node.

// openClusterVolumes sets up the worker's cluster volumes.
func (a *Agent) openClusterVolumes() (err error) {
	w := a.worker
	w.csi, err = csinode.Open(csinode.Config{
		Dir: filepath.Join(a.cfg.Dir, "csi"), Running: w.volumeInContainer, Secret: w.secret, Release: a.releaseVolume,
		Wanted:  func(id string) bool { return w.volumeInTask(id, api.TaskState_REMOVE) },
		Plugins: a.cfg.CSIPlugins, Described: a.DescriptionChanged, Log: a.cfg.Log,
	})
	a.cfg.Tunnels[csidriver.TunnelHandler] = w.csi.ServeController
	return err
}

// volumeInTask reports whether a task that is starting or running, and whose desired state is at most desired, has a
// cluster volume.
func (w *worker) volumeInTask(id string, desired api.TaskState) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.tasks {
		task, _ := m.current()
		if state := task.GetStatus().GetState(); state >= api.TaskState_STARTING && !model.Terminal(state) &&
			task.GetDesiredState() <= desired && clustervol.Has(task, id) {
			return true
		}
	}
	return false
}

// volumeInContainer reports whether a running container has a cluster volume.
func (w *worker) volumeInContainer(ctx context.Context, id string) (bool, error) {
	all, err := w.cfg.Engine.List(ctx)
	mounts := func(m mount.Mount) bool { return m.Type == mount.TypeBind && filepath.Base(m.Source) == id }
	maps := func(d container.DeviceMapping) bool { return filepath.Base(d.PathOnHost) == id }
	for _, c := range all {
		if c.State != nil && c.State.Running && c.HostConfig != nil &&
			(slices.ContainsFunc(c.HostConfig.Mounts, mounts) || slices.ContainsFunc(c.HostConfig.Devices, maps)) {
			return true, nil
		}
	}
	return false, err
}

func (w *worker) secret(id string) ([]byte, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.secrets[id].GetSpec().GetData(), w.secrets[id] != nil
}

// releaseVolume reports that a cluster volume is no longer mounted.
func (a *Agent) releaseVolume(ctx context.Context, id string) error {
	a.mu.Lock()
	conn, session := a.conn, a.id
	a.mu.Unlock()
	if conn == nil {
		return errors.New("this node has no session with the leader")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err := api.NewDispatcherClient(conn).UpdateVolumeStatus(ctx, &api.UpdateVolumeStatusRequest{
		SessionId: session, Updates: []*api.UpdateVolumeStatusRequest_VolumeStatusUpdate{{Id: id, Unpublished: true}},
	})
	return err
}

// volumesChanged lets the cluster volumes of a task be unmounted if the task has ended.
func (m *managed) volumesChanged() {
	if task, _ := m.current(); len(task.GetVolumes()) > 0 {
		m.w.csi.TasksChanged()
	}
}

// createWithVolumes mounts a starting task's cluster volumes and creates its container. A container that was created
// for earlier mounts, and never started, is passed as stale.
func (m *managed) createWithVolumes(ctx context.Context, task *api.Task, stale *container.InspectResponse) (*api.TaskStatus, error) {
	if stale != nil {
		if err := m.w.cfg.Engine.Remove(ctx, stale.ID, false, true); err != nil {
			return nil, err
		}
	}
	opts, err := m.createOptions(task)
	if err != nil {
		return nil, err
	}
	spec, err := lifecycle.Expand(task, m.w.templateNode())
	if err != nil {
		return nil, err
	}
	for i, wanted := range task.GetSpec().GetContainer().GetMounts() {
		if !volumespec.IsClusterMount(wanted) {
			continue
		}
		mounted, err := m.mountVolume(ctx, task, wanted)
		if err != nil {
			return nil, err
		}
		addVolume(opts, spec.GetMounts()[i], mounted)
	}
	id, err := m.create(ctx, task, opts)
	if err != nil {
		return nil, err
	}
	s, err := m.storeContainer(id)
	m.mounted = err == nil
	return s, err
}

// mountVolume waits until the leader has attached the volume of a mount, and mounts it on the host.
func (m *managed) mountVolume(ctx context.Context, task *api.Task, wanted *api.Mount) (csinode.Mounted, error) {
	id := clustervol.AttachmentFor(task, wanted).GetId()
	if id == "" {
		return csinode.Mounted{}, model.Errorf(model.Precondition, "mount %s: the manager gave the task no cluster volume", wanted.GetTarget())
	}
	for {
		if m.status().GetErr() == "" { // the error of an earlier attempt says more
			m.waitBecause("waiting for cluster volume " + wanted.GetSource() + " to be attached to this node")
		}
		m.w.csi.AwaitAttached(ctx, id)
		if fenced(task) && m.w.fence != nil { // without a lease, the assignment may be outdated
			if _, err := m.w.fence.await(ctx); err != nil {
				return csinode.Mounted{}, err
			}
		}
		mounted, err := m.w.csi.Mount(ctx, id)
		switch {
		case err == nil || ctx.Err() != nil:
			return mounted, ctx.Err()
		case !errors.Is(err, csinode.ErrNotAttached):
			return mounted, model.Errorf(model.Unavailable, "mount cluster volume %s: %v", wanted.GetSource(), err)
		}
	}
}

// addVolume gives a container a mounted volume.
func addVolume(opts *runtime.CreateOptions, wanted *api.Mount, mounted csinode.Mounted) {
	host, target := opts.HostConfig, path.Clean(wanted.GetTarget())
	if !mounted.Block {
		host.Mounts = append(host.Mounts, mount.Mount{Type: mount.TypeBind, Source: mounted.Path, Target: target, ReadOnly: wanted.GetReadonly()})
		if opts.ClusterVolumes == nil {
			opts.ClusterVolumes = map[string]string{}
		}
		opts.ClusterVolumes[target] = wanted.GetSource()
		return
	}
	permissions := "rw"
	if wanted.GetReadonly() {
		permissions = "r"
	}
	host.Devices = append(host.Devices, container.DeviceMapping{
		PathOnHost: mounted.Path, PathInContainer: target, CgroupPermissions: permissions,
	})
}

// verifyVolumes checks, just before a container starts, that its cluster volumes have not been taken from this node
// since they were mounted.
func (m *managed) verifyVolumes(task *api.Task) error {
	for _, a := range task.GetVolumes() {
		if err := m.w.csi.Verify(a.GetId()); err != nil {
			m.mounted = false
			return model.Errorf(model.Unavailable, "cluster volume %s: %v", a.GetSource(), err)
		}
	}
	return nil
}
