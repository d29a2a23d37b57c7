package agent

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// readiness turns the results of a task's probes into its status. It belongs to the task's loop.
type readiness struct {
	m *managed
	// results is nil if the task has no probe.
	results chan error
	verdict lifecycle.Readiness
	// nextReport is the earliest time at which a task reports another reason why it is not ready.
	nextReport time.Time
}

// startProbes probes a task's container until stop is called. The verdict continues from the task's status, which
// outlives the daemon.
func (m *managed) startProbes(ctx context.Context, task *api.Task, c *container.InspectResponse) (r *readiness, stop func()) {
	r = &readiness{m: m, verdict: lifecycle.Readiness{Ready: workload.Ready(task)}, nextReport: time.Now().Add(firstProgress)}
	probe := optionsOf(task).Ready
	if probe == nil {
		return r, func() {}
	}
	p := &prober{m: m, probe: probe, host: optionsOf(task).ReadyHost, container: c}
	first := lifecycle.ProbeEvery
	if task.GetStatus().GetState() < api.TaskState_RUNNING {
		first, p.starting = firstProbe, task
	}
	r.results = make(chan error)
	ctx, cancel := context.WithCancel(ctx)
	var probing sync.WaitGroup
	probing.Go(func() { p.run(ctx, first, r.results) })
	return r, func() {
		cancel()
		probing.Wait()
	}
}

// observe applies the result of a probe, and reports whether it is the first success of a starting task.
func (r *readiness) observe(task *api.Task, failure error) (started bool) {
	now, status := time.Now(), r.m.status()
	if status.GetState() < api.TaskState_RUNNING {
		if failure == nil {
			return true
		}
		r.reportStarting(status, r.describe(task, failure), now)
		return false
	}
	was := r.verdict.Ready
	r.verdict = r.verdict.Next(failure == nil, now)
	stillFails := !was && failure != nil
	hasNewReason := stillFails && now.After(r.nextReport) && r.describe(task, failure).Error() != status.GetErr()
	if r.verdict.Ready == was && !hasNewReason {
		return false
	}
	r.nextReport = now.Add(nextProgress)
	status = proto.CloneOf(status) // keep the timestamp: the state has not changed
	text, why := "", reason.OfStatus(status).Without(reason.NotReady)
	why.Output = ""
	if failure != nil {
		described := r.describe(task, failure)
		text, why = described.Error(), why.With(reason.NotReady)
		why.Output = reason.OfError(described).Output
	}
	reason.SetError(status, text, why)
	r.m.log.Info("task readiness changed", slog.Bool("ready", r.verdict.Ready), slog.String("reason", status.GetErr()))
	r.m.record(status)
	return false
}

// reportStarting shows in the message of a starting task why it is not ready.
func (r *readiness) reportStarting(status *api.TaskStatus, failure error, now time.Time) {
	message := lifecycle.Message(status.GetState()) + ": " + failure.Error()
	if !now.After(r.nextReport) || status.GetMessage() == message {
		return
	}
	r.nextReport = now.Add(nextProgress)
	status = proto.CloneOf(status) // keep the timestamp: the state has not changed
	why := reason.OfStatus(status)
	status.Message, why.Output = message, reason.OfError(failure).Output
	reason.SetError(status, status.GetErr(), why)
	r.m.record(status)
}

// describe returns a failed probe for a task's status, without the task's secrets. All of the failure counts as the
// container's output, because that of an HTTP probe can quote the response.
func (r *readiness) describe(task *api.Task, failure error) error {
	secrets, known := r.m.w.secretValues(task)
	if !known {
		return reason.WithOutput(workload.NotReady, "the probe fails")
	}
	return reason.WithOutput(workload.NotReady, lifecycle.Quote(failure.Error(), secrets))
}
