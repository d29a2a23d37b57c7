package sched

import (
	"cmp"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// The status messages of a scheduled task. Users and other programs' tests match on them.
const (
	assignedMessage  = "scheduler assigned task to node"
	confirmedMessage = "scheduler confirmed task can run on preassigned node"
	obsoleteMessage  = "shutdown requested before the task was scheduled"
)

// smallGroup is the size up to which tasks are placed one by one, by a walk over the
// nodes in order of load, rather than with a list of nodes made for the group.
const smallGroup = 4

// Schedule places the tasks that are new since the last call, or may fit now. Its decisions take effect in the State
// immediately, as if they were already stored. A decision that is not committed is undone by the next event for the
// task, or by Refuse.
func (s *State) Schedule(now time.Time) model.Plan {
	var p model.Plan
	for _, id := range slices.Sorted(maps.Keys(s.obsolete)) {
		t := model.CopyTask(s.obsolete[id])
		t.Status = status(t, api.TaskState_SHUTDOWN, obsoleteMessage, now)
		s.forget(id)
		p.Changes = append(p.Changes, model.Change{Kind: model.Update, Object: t})
	}
	fresh := slices.Sorted(maps.Keys(s.freshNodes))
	clear(s.freshNodes)
	for _, id := range fresh {
		s.confirm(&p, id, now)
	}
	for _, r := range s.groups() {
		s.group(&p, r, now)
	}
	return p
}

// Refuse reverts a task to its stored version after its decision failed to commit.
func (s *State) Refuse(stored *api.Task) { s.setTask(stored) }

// confirm checks the tasks that are preassigned to a node.
func (s *State) confirm(p *model.Plan, nodeID string, now time.Time) {
	n := s.nodes[nodeID]
	for _, id := range slices.Sorted(maps.Keys(s.preassigned[nodeID])) {
		t := s.preassigned[nodeID][id]
		if n == nil {
			continue // its service's orchestrator removes it
		}
		s.without(s.replaced(t), func() {
			if pipe := s.pipeline(t); pipe.refusedBy(n) >= 0 {
				s.refuse(p, t, pipe.why(slices.Values([]*node{n})), now)
				return
			}
			s.assign(p, t, n, confirmedMessage, now)
		})
	}
}

// group places the tasks of one revision.
func (s *State) group(p *model.Plan, r revision, now time.Time) {
	tasks := slices.SortedFunc(maps.Values(s.waiting[r]), func(a, b *api.Task) int {
		return cmp.Or(cmp.Compare(a.GetSlot(), b.GetSlot()), cmp.Compare(a.GetId(), b.GetId()))
	})
	delete(s.pipes, r)
	tasks = s.placeSuccessors(p, tasks, now)
	if len(tasks) == 0 {
		return
	}
	pipe := s.newPipeline(tasks[0])
	next := preferHealthy(pipe, r, now, func(pipe pipeline) func() *node {
		switch {
		case len(spreads(tasks[0])) > 0:
			return s.tree(pipe, tasks[0], r, now)
		case len(tasks) > smallGroup:
			return s.oneEach(pipe, tasks, r, now)
		default:
			return s.walk(pipe, r, now)
		}
	})
	for k, t := range tasks {
		n := next()
		if n == nil {
			why := pipe.why(maps.Values(s.nodes))
			for _, t := range tasks[k:] {
				s.refuse(p, t, why, now)
			}
			if s.pipes[r] == nil { // otherwise placeSuccessors has set a broader retry condition
				s.pipes[r] = pipe
			}
			return
		}
		s.assign(p, t, n, assignedMessage, now)
	}
}

// walk returns a function that finds the best node for one more task of a revision by
// going through the nodes in order of load.
func (s *State) walk(pipe pipeline, r revision, now time.Time) func() *node {
	return func() *node {
		var best *node
		fewest := s.fewest(r.service)
		s.order.Scan(func(n *node) bool {
			if best != nil && !better(n, best, r, now) || pipe.refusedBy(n) >= 0 {
				return true
			}
			best = n
			return !n.unbeaten(r, fewest, now)
		})
		return best
	}
}

// oneEach is like tree, for tasks without placement preferences. It first returns the unbeaten nodes, one task each,
// so that the cost of a group depends on its size and not on the size of the swarm.
func (s *State) oneEach(pipe pipeline, tasks []*api.Task, r revision, now time.Time) func() *node {
	var first []*node
	fewest := s.fewest(r.service)
	s.order.Scan(func(n *node) bool {
		if n.unbeaten(r, fewest, now) && pipe.refusedBy(n) < 0 {
			first = append(first, n)
		}
		return len(first) < len(tasks)
	})
	var rest func() *node
	return func() *node {
		if len(first) > 0 {
			n := first[0]
			first = first[1:]
			return n
		}
		if rest == nil {
			rest = s.tree(pipe, tasks[0], r, now)
		}
		return rest()
	}
}

// unbeaten reports whether no node with a higher load can be a better choice for a task of a revision. fewest is the
// minimum number of the service's tasks on any node.
func (n *node) unbeaten(r revision, fewest int, now time.Time) bool {
	return n.byService[r.service] <= fewest && n.penalty(r, now) == 0
}

// better reports whether a is to be preferred to b for a task of a revision.
func better(a, b *node, r revision, now time.Time) bool {
	return cmp.Or(
		cmp.Compare(a.penalty(r, now), b.penalty(r, now)),
		cmp.Compare(a.byService[r.service], b.byService[r.service]),
		cmp.Compare(a.total, b.total),
		cmp.Compare(a.GetId(), b.GetId()),
	) < 0
}

// assign puts a task on a node.
func (s *State) assign(p *model.Plan, old *api.Task, n *node, message string, now time.Time) {
	t := model.CopyTask(old)
	t.Annotations = model.Clone(old.GetAnnotations())
	t.NodeId = n.GetId()
	s.giveVolumes(t, n)
	t.AssignedGenericResources = n.claim(t)
	containeropt.SetAllowed(t, containeropt.NeededConsents(optionsOf(t).Privileges()))
	if a := t.GetServiceAnnotations(); !s.egress.EgressOf(a).Unrestricted() || s.rules.Teams.Stack(a.GetName()) != "" {
		netspec.SetLimited(t)
	}
	containeropt.SetHardening(t, s.defaultsOf(t))
	if mode := s.rules.OnNode(t); mode != admissionrules.Off {
		model.SetTaskLabel(t, model.NoRootLabel, string(mode))
	}
	if confined := s.rules.Confined(t); confined != nil {
		text, _ := json.Marshal(confined) // strings
		model.SetTaskLabel(t, model.ConfinedLabel, string(text))
	}
	t.Status = status(t, api.TaskState_ASSIGNED, message, now)
	s.setTask(t)
	p.Changes = append(p.Changes, model.Change{Kind: model.Update, Object: t})
}

// refuse records on a task why it cannot be scheduled, unless the task already has that error.
func (s *State) refuse(p *model.Plan, old *api.Task, why explanation, now time.Time) {
	p.Notes = append(p.Notes, model.Note{Subject: old.GetId(), Text: why.text})
	if old.GetStatus().GetErr() == why.text && slices.Equal(reason.OfTask(old).Codes, why.Codes) {
		return
	}
	t := model.CopyTask(old)
	t.Status = status(t, api.TaskState_PENDING, t.GetStatus().GetMessage(), now)
	reason.SetError(t.GetStatus(), why.text, why.Reason)
	s.setTask(t)
	p.Changes = append(p.Changes, model.Change{Kind: model.Update, Object: t})
}

// status returns a task's next status, which has no error.
func status(t *api.Task, state api.TaskState, message string, now time.Time) *api.TaskStatus {
	st := model.Clone(t.GetStatus())
	st.State, st.Message, st.Err, st.Reason = state, message, "", nil
	st.Timestamp = timestamppb.New(now)
	return st
}

// explanation says why no node fits a task.
type explanation struct {
	reason.Reason

	text string
}

// why explains why none of some nodes fits a task.
func (p pipeline) why(nodes iter.Seq[*node]) explanation {
	counts, codes := make([]int, len(p)), []reason.Code{reason.NoSuitableNode}
	for n := range nodes {
		f := p.refusedBy(n)
		if f < 0 {
			continue
		}
		switch counts[f]++; {
		case p[f].name == resourceFilter && counts[f] == 1:
			codes = append(codes, reason.InsufficientResources)
		case p[f].name == readyFilter && n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE && p[f+1:].refusedBy(n) < 0:
			codes = append(codes, reason.NodeDown)
		}
	}
	return explanation{reason.New(codes...), p.explain(counts)}
}

// Refusal is one filter and the nodes that it rejected.
type Refusal struct {
	Filter string
	Reason string
	Nodes  []string // ids, sorted
	// Shortages are the requested and free amounts, in the order of the nodes.
	Shortages []Shortage
}

// Explain returns the nodes that each filter rejects for a task, and the nodes that would accept it now.
func (s *State) Explain(t *api.Task) (refusals []Refusal, suitable []string) {
	s.without(s.replaced(t), func() { refusals, suitable = s.explain(t) })
	return refusals, suitable
}

func (s *State) explain(t *api.Task) (refusals []Refusal, suitable []string) {
	pipe := s.pipeline(t)
	refused, short := make([][]string, len(pipe)), make([][]Shortage, len(pipe))
	for _, id := range slices.Sorted(maps.Keys(s.nodes)) {
		n := s.nodes[id]
		if t.GetNodeId() != "" && t.GetNodeId() != id {
			continue
		}
		if f := pipe.refusedBy(n); f >= 0 {
			refused[f] = append(refused[f], id)
			short[f] = append(short[f], n.shortages(pipe[f].name, t)...)
		} else {
			suitable = append(suitable, id)
		}
	}
	for f, ids := range refused {
		if len(ids) > 0 {
			refusals = append(refusals, Refusal{pipe[f].name, pipe[f].reason(len(ids)), ids, short[f]})
		}
	}
	return refusals, suitable
}

func sameResources(a, b *api.Task) bool {
	return a.GetSpec().GetResources().GetReservations() == b.GetSpec().GetResources().GetReservations() ||
		proto.Equal(a.GetSpec().GetResources().GetReservations(), b.GetSpec().GetResources().GetReservations())
}
