package orch

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/reason"
)

// NodeView is the complete input of the deciders that act on one node's tasks.
type NodeView struct {
	Node *api.Node
	// Since is when the current leader saw the node enter its current state, or when that leader took over.
	Since time.Time
	// Tasks are those assigned to the node, in any order.
	Tasks []*api.Task
	// Services by id, of Tasks.
	Services map[string]*api.Service
	// Closed is the set of IDs of the closed networks that Tasks are attached to.
	Closed map[string]bool
	// Egress holds the swarm's egress rules, which apply in addition to the services' own.
	Egress netpolicy.Rules
}

// orphanAfter is how long a node may be down before its tasks are marked as orphaned.
const orphanAfter = 24 * time.Hour

// Orphan marks the tasks of a node that has been down for a day as orphaned. It skips fenced services (FenceLabel):
// only a report from the node, or its removal, proves that their tasks have stopped.
func Orphan(v NodeView, now time.Time) model.Plan {
	var p model.Plan
	if v.Node.GetStatus().GetState() != api.NodeStatus_DOWN {
		return p
	}
	due := v.Since.Add(orphanAfter)
	for _, t := range sorted(v.Tasks) {
		if state := t.GetStatus().GetState(); state < api.TaskState_ASSIGNED || state > api.TaskState_RUNNING ||
			fenced(v.Services[t.GetServiceId()]) {
			continue
		}
		if due.After(now) {
			p.Wake = due
			return p
		}
		t = model.Clone(t)
		t.Status.State = api.TaskState_ORPHANED
		t.DesiredState = max(t.GetDesiredState(), api.TaskState_SHUTDOWN)
		t.Status.Timestamp = timestamppb.New(now)
		t.Status.AppliedAt = timestamppb.New(now)
		p.Changes = append(p.Changes, model.Change{Kind: model.Update, Object: t})
	}
	return p
}

// The status messages of a task that is evicted from its node.
const (
	rejectedMessage = "task rejected by constraint enforcer"
	resourcesReason = "assigned node no longer has the resources that the task reserves"
	policyReason    = "assigned node does not enforce the policies of the task's networks"
)

// Enforce rejects the tasks that an active node can no longer run, because it lacks their resources or does not enforce
// their network policies. A rejected task counts as terminated while its node is still stopping it, so the task of a
// fenced service (FenceLabel) is shut down instead.
func Enforce(v NodeView, now time.Time) model.Plan {
	var p model.Plan
	if v.Node.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE || v.Node.GetStatus().GetState() == api.NodeStatus_DOWN {
		return p
	}
	have := v.Node.GetDescription().GetResources()
	left := &freeResources{cpu: have.GetNanoCpus(), memory: have.GetMemoryBytes(), generic: make(map[string]int64)}
	for _, g := range have.GetGeneric() {
		left.generic[g.GetDiscreteResourceSpec().GetKind()] += g.GetDiscreteResourceSpec().GetValue()
		if n := g.GetNamedResourceSpec(); n != nil {
			left.generic[n.GetKind()]++
		}
	}
	for _, t := range sorted(v.Tasks) {
		state, desired := t.GetStatus().GetState(), t.GetDesiredState()
		onNode := state >= api.TaskState_ASSIGNED && state <= api.TaskState_RUNNING
		wanted := desired >= api.TaskState_ASSIGNED && desired <= api.TaskState_COMPLETE
		if !onNode || !wanted {
			continue
		}
		text := resourcesReason
		if !netspec.EnforcesPolicies(v.Node.GetDescription()) && v.needsPolicies(t) {
			text = policyReason
		} else if takesOverLater(t) || left.take(t) {
			continue
		}
		t = model.Clone(t)
		if fenced(v.Services[t.GetServiceId()]) || volumespec.FencedTask(t) {
			t.DesiredState = api.TaskState_SHUTDOWN
		} else {
			t.Status.State = api.TaskState_REJECTED
		}
		t.Status.Message = rejectedMessage
		reason.SetError(t.GetStatus(), text, reason.Reason{})
		t.Status.Timestamp = timestamppb.New(now)
		t.Status.AppliedAt = timestamppb.New(now)
		p.Changes = append(p.Changes, model.Change{Kind: model.Update, Object: t})
	}
	return p
}

// takesOverLater reports whether a task is held until another has stopped, and may be placed on that one's resources.
func takesOverLater(t *api.Task) bool {
	return t.GetDesiredState() == api.TaskState_READY && workload.Replaces(t) != ""
}

// needsPolicies reports whether a task is in a closed network or its service has restricted egress.
func (v NodeView) needsPolicies(t *api.Task) bool {
	return !v.Egress.EgressOf(v.Services[t.GetServiceId()].GetSpec().GetAnnotations()).Unrestricted() ||
		slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool { return v.Closed[a.GetNetwork().GetId()] })
}

// freeResources holds a node's unreserved resources.
type freeResources struct {
	cpu, memory int64
	generic     map[string]int64
}

// take subtracts a task's reservations and reports whether they were available.
func (c *freeResources) take(t *api.Task) bool {
	want := t.GetSpec().GetResources().GetReservations()
	lacksCPU := want.GetNanoCpus() > 0 && want.GetNanoCpus() > c.cpu
	lacksMemory := want.GetMemoryBytes() > 0 && want.GetMemoryBytes() > c.memory
	if lacksCPU || lacksMemory {
		return false
	}
	for _, g := range want.GetGeneric() {
		d := g.GetDiscreteResourceSpec()
		if d != nil && d.GetValue() > c.generic[d.GetKind()] {
			return false
		}
	}
	c.cpu -= want.GetNanoCpus()
	c.memory -= want.GetMemoryBytes()
	for _, g := range want.GetGeneric() {
		c.generic[g.GetDiscreteResourceSpec().GetKind()] -= g.GetDiscreteResourceSpec().GetValue()
	}
	return true
}

// sorted returns tasks, oldest first.
func sorted(tasks []*api.Task) []*api.Task {
	return slices.SortedFunc(slices.Values(tasks), func(a, b *api.Task) int {
		if c := created(a).Compare(created(b)); c != 0 {
			return c
		}
		return cmp.Compare(a.GetId(), b.GetId())
	})
}
