package agent

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/worker/apisocket"
)

// leaderTimeout is how long a request on a task's socket waits for a session and a leader. It covers an election.
const leaderTimeout = 5 * time.Second

// socketPath returns the host's path of a task's API socket, or "" if the task has none.
func (w *worker) socketPath(task *api.Task) string {
	if apigrant.Of(task.GetServiceAnnotations()).Level == apigrant.None {
		return ""
	}
	return filepath.Join(w.cfg.SocketDir, task.GetId()+".sock")
}

// addSocket mounts a task's API socket into its container.
func (w *worker) addSocket(host *container.HostConfig, task *api.Task) {
	if path := w.socketPath(task); path != "" {
		host.Mounts = append(host.Mounts, mount.Mount{Type: mount.TypeBind, Source: path, Target: apigrant.Path, ReadOnly: true})
	}
}

// openSocket serves a task's API socket, unless it has none or it is open. A failure is an error only before the container
// starts: one that runs is left alone.
func (m *managed) openSocket(ctx context.Context, task *api.Task) error {
	path := m.w.socketPath(task)
	if path == "" || m.socket != nil {
		return nil
	}
	var err error
	m.socket, err = apisocket.Listen(ctx, path, func(ctx context.Context) (net.Conn, error) { return m.w.dialAPI(ctx, m.id) }, m.log)
	state := task.GetStatus().GetState()
	if err == nil && state >= api.TaskState_READY && m.w.cfg.Remount != nil { // the container may have an earlier daemon's socket
		m.w.cfg.Remount(context.WithoutCancel(ctx), path)
	}
	if err != nil && (state >= api.TaskState_RUNNING || task.GetDesiredState() > api.TaskState_RUNNING) {
		m.log.Error("the task has no API socket", slog.Any("error", err))
		return nil
	}
	return err
}

// closeSocket removes a task's API socket.
func (m *managed) closeSocket() {
	if m.socket != nil {
		m.socket.Close()
		m.socket = nil
	}
	task, _ := m.current()
	if path := m.w.socketPath(task); path != "" {
		if err := apisocket.Remove(path); err != nil {
			m.log.Warn("API socket not removed", slog.Any("error", err))
		}
	}
}

// dialAPI connects to the leader's API on behalf of a task, over the connection of the session.
func (a *Agent) dialAPI(ctx context.Context, taskID string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx) // the connection outlives this call, and ends with the caller's context
	late := time.AfterFunc(leaderTimeout, cancel)
	defer late.Stop()
	for {
		a.mu.Lock()
		conn, connected := a.conn, a.connected
		a.mu.Unlock()
		if conn != nil {
			c, err := tunnel.OpenForTask(ctx, conn, taskID)
			if err == nil {
				return c, nil
			}
			if kind := model.KindOf(err); kind == model.Denied || kind == model.Unimplemented {
				return nil, err
			}
			connected = nil // the session is about to end, or the leader is changing
		}
		select {
		case <-connected:
		case <-time.After(backoffBase):
		case <-ctx.Done():
			return nil, errors.New("no leader responded within " + leaderTimeout.String())
		}
	}
}
