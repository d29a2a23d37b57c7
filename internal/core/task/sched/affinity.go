package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/affinity"
)

// Affinity returns the rules that were last set.
func (s *State) Affinity() affinity.Rules { return s.affinity }

// SetAffinity sets which services run with, or apart from, which others. Pending tasks are retried.
func (s *State) SetAffinity(rules affinity.Rules) {
	s.affinity = rules
	s.tryAll()
}

// affinities rejects the nodes that lack a service that the task is to run with, or have one that it is to avoid. A
// task that is stopping no longer attracts others, but still repels them.
func (s *State) affinities(t *api.Task) []filter {
	var out []filter
	rule := s.affinity[t.GetServiceId()]
	for _, p := range rule.With {
		reason := plural("service " + p.Name + ", named in label " + workload.WithLabel + ", has no task on %s")
		if p.ID == "" {
			reason = func(int) string {
				return "service " + p.Name + ", named in label " + workload.WithLabel + ", does not exist in this stack"
			}
		}
		out = append(out, filter{"With", reason, func(n *node) bool { return p.ID != "" && n.serves(p.ID) }})
	}
	for _, p := range rule.Apart {
		if p.ID == "" {
			continue
		}
		service, theirs, own := "service "+p.Name+", named in label "+workload.ApartLabel+",", s.dataNodes(p.ID), s.dataNodes(t.GetServiceId())
		out = append(out,
			filter{"Apart", plural(service + " has a task on %s"), func(n *node) bool { return n.byService[p.ID]+n.stopping[p.ID] == 0 }},
			// Otherwise a pending task would take the node during a restart of the other, and lock it out of its data.
			filter{"Apart", plural(service + " has its data on %s"), func(n *node) bool { return !theirs[n.GetId()] || own[n.GetId()] }})
	}
	return out
}

// serves reports whether the node has an active task of a service, other than one that blue/green keeps without traffic.
func (n *node) serves(service string) bool {
	if n.byService[service] > 0 {
		for _, t := range n.tasks {
			if t.GetServiceId() == service && active(t) && !workload.Inactive(t) {
				return true
			}
		}
	}
	return false
}

// dataNodes returns the IDs of the nodes that the slots of a service return to for their data.
func (s *State) dataNodes(service string) map[string]bool {
	nodes := map[string]bool{}
	for at, t := range s.homes {
		if at.service == service && (volumespec.Stays(t.GetServiceAnnotations()) || volumespec.HasLocalVolume(t.GetSpec())) {
			nodes[t.GetNodeId()] = true
		}
	}
	return nodes
}
