package agent

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/worker/csinode"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// This file runs the tasks that are CSI drivers.

const (
	// driverSocket is where a driver must listen, and driverVolumes is where it mounts volumes.
	driverSocket  = "/csi/csi.sock"
	driverVolumes = "/var/lib/skep/csi"
	// unmountTimeout is how long a driver that should stop stays for the volumes of tasks that are stopping.
	unmountTimeout = 2 * time.Minute
)

// driverTask is the registration of a task's driver.
type driverTask struct {
	stop func()
	// probed holds the result of the latest attempt to reach the driver.
	probed chan error
	ready  bool
}

func driverOf(task *api.Task) containeropt.CSIService {
	return containeropt.CSIServiceOf(task.GetServiceAnnotations())
}

// endpoint returns the endpoint of a task's driver. All tasks of a driver share its volumes, so that one can unmount
// what its predecessor mounted.
func (w *worker) endpoint(task *api.Task) csinode.Endpoint {
	d := driverOf(task)
	dir := func(name string) csinode.Dir {
		return csinode.Dir{Host: filepath.Join(w.cfg.CSIDir, "volumes", d.Driver, name), Driver: filepath.Join(driverVolumes, name)}
	}
	return csinode.Endpoint{
		Name: d.Driver, Node: d.Node(), Controller: d.Controller(), Staged: dir("staged"), Published: dir("published"),
		Socket: filepath.Join(w.cfg.CSIDir, task.GetId(), filepath.Base(driverSocket)),
	}
}

// addDriver gives the container of a driver its directories and its endpoint.
func (w *worker) addDriver(opts *runtime.CreateOptions, task *api.Task) error {
	if driverOf(task).Role == "" {
		return nil
	}
	e, host := w.endpoint(task), opts.HostConfig
	sockets, volumes := filepath.Dir(e.Socket), filepath.Dir(e.Staged.Host)
	if err := os.MkdirAll(sockets, 0o700); err != nil {
		return fmt.Errorf("create the directory of the CSI driver: %w", err)
	}
	if err := os.Chmod(sockets, 0o733); err != nil { // the driver may run as any user; the parent keeps other users out
		return fmt.Errorf("create the directory of the CSI driver: %w", err)
	}
	host.Mounts = append(host.Mounts, mount.Mount{Type: mount.TypeBind, Source: sockets, Target: filepath.Dir(driverSocket)})
	opts.Relabel[filepath.Dir(driverSocket)] = "Z"
	if !slices.ContainsFunc(opts.Config.Env, func(v string) bool { return strings.HasPrefix(v, "CSI_ENDPOINT=") }) {
		opts.Config.Env = append(opts.Config.Env, "CSI_ENDPOINT=unix://"+driverSocket)
	}
	if !e.Node {
		return nil
	}
	if err := os.MkdirAll(volumes, 0o700); err != nil {
		return fmt.Errorf("create the directory of the CSI driver: %w", err)
	}
	host.Mounts = append(host.Mounts, mount.Mount{
		Type: mount.TypeBind, Source: volumes, Target: driverVolumes, BindOptions: &mount.BindOptions{Propagation: mount.PropagationRShared},
	})
	if !slices.ContainsFunc(host.Mounts, func(m mount.Mount) bool { return m.Target == "/dev" }) {
		host.Mounts = append(host.Mounts, mount.Mount{Type: mount.TypeBind, Source: "/dev", Target: "/dev"})
	}
	return nil
}

// followDriver registers a task's driver while the task is starting or running.
func (m *managed) followDriver(ctx context.Context, task *api.Task) {
	state := task.GetStatus().GetState()
	switch {
	case driverOf(task).Role == "" || state < api.TaskState_STARTING:
	case model.Terminal(state):
		m.dropDriver(task)
	case m.driver == nil:
		ctx, cancel := context.WithCancel(ctx)
		probed := make(chan error, 1)
		m.driver = &driverTask{stop: cancel, probed: probed}
		m.w.group.Go(func() {
			m.w.csi.Register(ctx, m.w.endpoint(task), func(err error) {
				select {
				case <-probed: //nolint:errcheck // this result replaces it
				default:
				}
				probed <- err
			})
		})
	}
}

// dropDriver ends the registration of a driver whose container has stopped.
func (m *managed) dropDriver(task *api.Task) {
	if driverOf(task).Role == "" {
		return
	}
	if m.driver != nil {
		m.driver.stop()
		m.driver = nil
	}
	if err := os.RemoveAll(filepath.Dir(m.w.endpoint(task).Socket)); err != nil {
		m.log.Warn("socket of the CSI driver not removed", slog.Any("error", err))
	}
}

// awaitDriver returns a running container once its driver, if it has one, is ready, or once it has exited.
func (m *managed) awaitDriver(ctx context.Context, c *container.InspectResponse) (*container.InspectResponse, error) {
	if m.driver == nil || m.driver.ready || !c.State.Running {
		return c, nil
	}
	exit, err := m.w.cfg.Engine.Wait(ctx, c.ID, container.WaitConditionNotRunning)
	if err != nil {
		return nil, err
	}
	for !m.driver.ready {
		select {
		case err := <-m.driver.probed:
			m.driver.ready = err == nil
			if err != nil {
				m.waitBecause(fmt.Sprintf("waiting for the CSI driver to respond at %s: %v", driverSocket, err))
			}
		case <-exit:
			return m.w.cfg.Engine.Inspect(ctx, c.ID)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return c, nil
}

// awaitUnmounts delays the end of a driver until it has unmounted the volumes of the tasks that are stopping.
func (m *managed) awaitUnmounts(ctx context.Context, task *api.Task) {
	if d := driverOf(task); d.Node() && task.GetStatus().GetState() == api.TaskState_RUNNING {
		ctx, cancel := context.WithTimeout(ctx, unmountTimeout)
		defer cancel()
		m.w.csi.AwaitUnmounts(ctx, d.Driver, func(id string) bool { return m.w.volumeInTask(id, api.TaskState_COMPLETE) })
	}
}
