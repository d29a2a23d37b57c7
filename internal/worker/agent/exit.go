package agent

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

const (
	// exitLogTimeout bounds how long the report of a failure waits for the container's last log lines.
	exitLogTimeout = 2 * time.Second
	// oomDelay is how much later than a container's exit the runtime may learn that memory was the cause.
	oomDelay = 200 * time.Millisecond
)

// confirmRunning returns c if its process still exists, and otherwise the container once its exit is recorded. The
// engine releases the network and the volumes first, and until then Inspect reports it as running, and even as healthy.
func (m *managed) confirmRunning(ctx context.Context, c *container.InspectResponse) (*container.InspectResponse, error) {
	detector, ok := m.w.cfg.Engine.(runtime.ExitDetector)
	if !ok || !c.State.Running {
		return c, nil
	}
	if exited, err := detector.Exited(ctx, c.ID); err != nil || !exited {
		return c, model.Wrap(model.Unavailable, err, "check whether the container has exited")
	}
	exit, err := m.w.cfg.Engine.Wait(ctx, c.ID, container.WaitConditionNotRunning)
	if err != nil {
		return nil, err
	}
	select {
	case <-exit:
		return m.w.cfg.Engine.Inspect(ctx, c.ID)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// exitOf describes how the container of a task has ended.
func (m *managed) exitOf(ctx context.Context, task *api.Task, c *container.InspectResponse) lifecycle.Exit {
	x := lifecycle.Exit{
		Code: c.State.ExitCode, Error: c.State.Error, OOMKilled: c.State.OOMKilled, Unhealthy: m.unhealthy || failedHealthCheck(c),
	}
	if x.Code == 0 && !x.Unhealthy {
		return x
	}
	if x.Code == lifecycle.Killed && x.Error == "" && !x.OOMKilled && !x.Unhealthy && m.w.fence.expired(task, c.ID) {
		x.Error = lifecycle.LeaseExpired
		return x
	}
	if x.Unhealthy && !m.wasHealthy && task.GetStatus().GetState() < api.TaskState_RUNNING {
		x.NeverHealthyIn = startAllowance(c)
		x.IPv4OnlyPort = lifecycle.IPv4OnlyPort(healthCommand(c), m.sockets)
	}
	if c.HostConfig != nil {
		x.MemoryLimit = c.HostConfig.Memory
	}
	if probe := lastFailedProbe(c); probe != nil {
		x.HealthOutput = probe.Output
	}
	if x.Code == lifecycle.Killed && x.MemoryLimit > 0 && !x.OOMKilled && !x.Unhealthy {
		x.OOMKilled = m.lateOOM(ctx, c.ID)
	}
	if x.OOMKilled {
		m.w.explainOOM(ctx, &x, task, c)
	}
	var known bool
	x.Secrets, known = m.w.secretValues(task)
	if known {
		x.Log = m.lastLines(ctx, c.ID)
	} else {
		x.HealthOutput = "" // it cannot be redacted
	}
	return x
}

// failedHealthCheck reports whether a container has used up the retries of its health check. Its health status
// does not show that: like Docker, the runtime marks every container that has ended as unhealthy.
func failedHealthCheck(c *container.InspectResponse) bool {
	if c.State.Health == nil || c.Config == nil {
		return false
	}
	check, ok := docker.HealthCheck(c.Config.Healthcheck)
	return ok && c.State.Health.FailingStreak >= check.Retries
}

// startAllowance returns the time that a container's health check gives it to become healthy, without the duration of
// the probes. Unlike the measured time it is the same for all tasks, whose errors therefore stay comparable.
func startAllowance(c *container.InspectResponse) time.Duration {
	if c.Config == nil {
		return 0
	}
	check, _ := docker.HealthCheck(c.Config.Healthcheck) // zero without one
	return check.StartPeriod + time.Duration(check.Retries)*check.Interval
}

// healthCommand returns the command of a container's health check, or nil.
func healthCommand(c *container.InspectResponse) []string {
	if c.Config == nil || c.Config.Healthcheck == nil {
		return nil
	}
	return c.Config.Healthcheck.Test
}

// socketsForLocalhostCheck returns the sockets of a running container whose health check calls localhost. It returns nil
// for another one, or if they are unknown.
func (m *managed) socketsForLocalhostCheck(ctx context.Context, id string) []lifecycle.Socket {
	c, err := m.w.cfg.Engine.Inspect(ctx, id)
	if err != nil || m.w.cfg.Networks == nil || lifecycle.LocalhostPort(healthCommand(c)) == 0 {
		return nil
	}
	sockets, _ := m.w.cfg.Networks.Listening(id) // they only improve the advice
	return sockets
}

// gracePeriod returns how long a task may take to stop before it is killed.
func gracePeriod(task *api.Task) time.Duration {
	if g := task.GetSpec().GetContainer().GetStopGracePeriod(); g != nil {
		return g.AsDuration()
	}
	return model.DefaultStopGrace
}

// outlastedGrace reports whether a container that took some time to stop was killed at the end of its grace period.
func outlastedGrace(task *api.Task, c *container.InspectResponse, took time.Duration) bool {
	grace := gracePeriod(task)
	return c.State.ExitCode == lifecycle.Killed && grace > 0 && took >= grace
}

// lastFailedProbe returns the newest failed probe of a container's health check, or nil.
func lastFailedProbe(c *container.InspectResponse) *container.HealthcheckResult {
	if c.State.Health == nil {
		return nil
	}
	for _, probe := range slices.Backward(c.State.Health.Log) {
		if probe.ExitCode != 0 {
			return probe
		}
	}
	return nil
}

// lateOOM reports whether an out-of-memory event arrives just after a container's exit.
func (m *managed) lateOOM(ctx context.Context, id string) bool {
	select {
	case <-ctx.Done():
	case <-time.After(oomDelay):
	}
	c, err := m.w.cfg.Engine.Inspect(ctx, id)
	return err == nil && c.State.OOMKilled
}

// lastLines returns the last lines of a container's log, or nil if the log cannot be read.
func (m *managed) lastLines(ctx context.Context, id string) []string {
	ctx, cancel := context.WithTimeout(ctx, exitLogTimeout)
	defer cancel()
	var lines []string
	var times []time.Time
	opts := runtime.LogOptions{Stdout: true, Stderr: true, Tail: lifecycle.ExitLines}
	if err := m.w.cfg.Engine.Logs(ctx, id, opts, func(l runtime.LogLine) error {
		lines, times = append(lines, string(l.Data)), append(times, l.Time)
		return nil
	}); err != nil {
		m.log.Debug("log of failed task not read", slog.Any("error", err))
	}
	return lifecycle.FinalLines(lines, times)
}

// secretValues returns the values of a task's secrets, and whether the node has all of them now. It has none
// between a restart of the daemon and its first session.
func (w *worker) secretValues(task *api.Task) (values []string, known bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, ref := range task.GetSpec().GetContainer().GetSecrets() {
		secret := cmp.Or(w.secrets[secretspec.TaskSecretID(ref.GetSecretId(), task.GetId())], w.secrets[ref.GetSecretId()])
		if secret == nil {
			return nil, false
		}
		values = append(values, string(secret.GetSpec().GetData()))
	}
	return values, true
}
