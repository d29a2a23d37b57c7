package netmap

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// SetLost records that a node has been down for so long that its tasks are given up: those that are to stop, and those
// whose replacement has started, which may be waiting for their locks.
func (m *Map) SetLost(nodeID string) []Notice {
	n := m.nodes[nodeID]
	if n == nil || n.alive() {
		return nil
	}
	n.lost = true
	var out []Notice
	for id, t := range n.tasks {
		out = append(out, m.setTask(id, t, n)...)
	}
	return out
}

// setTask replaces the endpoints of a task on a node.
func (m *Map) setTask(id string, t *api.Task, n *node) []Notice {
	want, key, former := endpoints(t, n, m.policies.owners), id, id+netspec.GivenUpSuffix
	if n.lost && (t.GetDesiredState() >= api.TaskState_SHUTDOWN || len(m.replacements[id]) > 0) {
		key, former = former, key
		for _, e := range want {
			e.Key.TaskId = key
		}
	}
	return slices.Concat(m.setEndpoints(key, want), m.setEndpoints(former, nil)) // in this order, the node stays in its networks
}

// noteReplacement updates replacements for the change of a task from old to t, which is empty if it was removed.
func (m *Map) noteReplacement(id string, old, t *api.Task) []Notice {
	original := cmp.Or(workload.Replaces(t), workload.Replaces(old))
	state := t.GetStatus().GetState()
	started := state == api.TaskState_STARTING || state == api.TaskState_RUNNING || state == api.TaskState_FAILED
	switch {
	case original == "" || started == m.replacements[original][id]:
		return nil
	case !started:
		if delete(m.replacements[original], id); len(m.replacements[original]) == 0 {
			delete(m.replacements, original)
		}
		return nil
	case m.replacements[original] == nil:
		m.replacements[original] = map[string]bool{}
	}
	m.replacements[original][id] = true
	if n := m.nodes[m.NodeOf(original)]; n != nil && n.lost {
		return m.setTask(original, n.tasks[original], n)
	}
	return nil
}
