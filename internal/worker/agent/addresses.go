package agent

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// The first check leaves a server the time to bind its addresses one by one. The interval then doubles.
const addressCheckFirst, addressCheckMax = 250 * time.Millisecond, time.Minute

// addressCheck records in the status of a running task whether it listens at only one of its addresses. It belongs to the
// task's loop.
type addressCheck struct {
	m           *managed
	task        *api.Task
	containerID string
	expected    lifecycle.Listeners
	interval    *backoff.Backoff
	// due is nil if no check is needed.
	due <-chan time.Time
}

func (m *managed) newAddressCheck(task *api.Task, c *container.InspectResponse) *addressCheck {
	a := &addressCheck{
		m: m, task: task, containerID: c.ID, expected: lifecycle.Expected(task, exposed(c), m.w.routedPorts(task.GetId())...),
		interval: backoff.New(backoff.Policy{First: addressCheckFirst, Max: addressCheckMax}),
	}
	serves := task.GetStatus().GetState() == api.TaskState_RUNNING && !a.expected.None()
	if serves && m.w.cfg.Networks != nil && spansNodes(task) && lifecycle.HasSeveralAddresses(task) {
		a.due = time.After(a.interval.Next())
	}
	return a
}

// run checks the task's sockets, and schedules another check unless they are as expected.
func (a *addressCheck) run() {
	a.due = nil
	sockets, err := a.m.w.cfg.Networks.Listening(a.containerID)
	if err != nil { // the container has exited, or the kernel does not list sockets
		return
	}
	found := a.expected.OneAddress(a.task, sockets)
	if found.Has(reason.OneAddress) || !a.expected.Met(sockets) {
		a.due = time.After(a.interval.Next())
	}
	status := proto.CloneOf(a.m.status()) // keep the timestamp: the state has not changed
	was := reason.OfStatus(status)
	now := found.With(was.Without(reason.OneAddress).Without(reason.PortUnreachable).Codes...)
	if !slices.Equal(now.Codes, was.Codes) {
		reason.SetError(status, status.GetErr(), now)
		a.m.record(status)
	}
}
