package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// listenPollFirst and listenPollMax bound the interval for polling a task's listening sockets. It doubles, because most
	// tasks listen immediately and a few never do.
	listenPollFirst = 5 * time.Millisecond
	listenPollMax   = 100 * time.Millisecond
	// announceAfter is when a task that does not listen yet is announced. Most listen sooner, and so cost the managers no
	// write.
	announceAfter = 100 * time.Millisecond
)

// listening waits, with a timeout, until a load-balanced task listens on its ports or exits. This delays the RUNNING
// state, on which the managers route traffic to the task, stop the task it replaces and continue an update.
func (m *managed) listening(
	ctx context.Context, task *api.Task, c *container.InspectResponse, exit <-chan runtime.WaitResult,
) (*container.InspectResponse, error) {
	expected := lifecycle.Expected(task, exposed(c), m.w.routedPorts(task.GetId())...)
	started, err := time.Parse(time.RFC3339Nano, c.State.StartedAt)
	if m.w.cfg.Networks == nil || !spansNodes(task) || expected.None() || err != nil {
		return c, nil
	}
	late := time.NewTimer(min(time.Until(started.Add(lifecycle.ListenWait)), lifecycle.ListenWait)) // the wall clock may have been changed
	defer late.Stop()
	poll := backoff.New(backoff.Policy{First: listenPollFirst, Max: listenPollMax})
	for {
		sockets, err := m.w.cfg.Networks.Listening(c.ID)
		if err != nil { // the container exited, which confirmRunning detects, or the kernel does not list sockets
			m.log.Debug("cannot determine whether the task is listening", slog.Any("error", err))
			return m.w.cfg.Engine.Inspect(ctx, c.ID)
		}
		if expected.Met(sockets) {
			return c, nil
		}
		m.announce(task, c)
		select {
		case <-exit:
			return m.w.cfg.Engine.Inspect(ctx, c.ID)
		case <-late.C:
			m.log.Info("task is not listening on its published or exposed ports; routing traffic to it anyway")
			return c, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(poll.Next()):
		}
	}
}

// announce lets other tasks find a running container under tasks.SERVICE before it listens, as with Docker. A health
// check or a probe decides that instead.
func (m *managed) announce(task *api.Task, c *container.InspectResponse) {
	now := m.status()
	isChecked := c.State.Health != nil || task.GetServiceAnnotations().GetLabels()[workload.ReadyLabel] != ""
	started, _ := time.Parse(time.RFC3339Nano, c.State.StartedAt) // without one, it has started long ago
	isDue := time.Since(started).Abs() >= announceAfter
	if isChecked || !isDue || reason.OfStatus(now).Has(reason.NotListening) {
		return
	}
	s := proto.CloneOf(now) // keep the timestamp: the state has not changed
	reason.SetError(s, s.GetErr(), reason.OfStatus(now).With(reason.NotListening))
	m.record(s)
}

// exposed returns the ports that a container's image and configuration expose.
func exposed(c *container.InspectResponse) []lifecycle.Port {
	if c.Config == nil {
		return nil
	}
	var out []lifecycle.Port
	for p := range c.Config.ExposedPorts {
		switch p.Proto() {
		case network.TCP:
			out = append(out, lifecycle.Port{Protocol: unix.IPPROTO_TCP, Number: p.Num()})
		case network.UDP:
			out = append(out, lifecycle.Port{Protocol: unix.IPPROTO_UDP, Number: p.Num()})
		case network.SCTP: // not watched
		}
	}
	return out
}
