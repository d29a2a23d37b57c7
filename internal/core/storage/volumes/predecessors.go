package volumes

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// This file finds the protected services that have started on a new volume in place of the one with their data, as after
// a rename in a compose file. It has no effect on placement.

// notePredecessors records the volumes that the task's slot has given up, if the task is the first to write to a new one.
func (c *claim) notePredecessors(m mount) {
	r := c.get(m.name)
	isFirstWriter := !m.readOnly && !isPin(m.name) && !slices.ContainsFunc(r.GetUsers(), writes)
	if !isFirstWriter || !Protects(c.s, c.service.GetSpec()) {
		return
	}
	r.Predecessors = nil
	if c.hadData(r) {
		return
	}
	for _, u := range c.uses(slotOfTask(c.task)) {
		if u.hasUnmountedData() && u.GetProtected() {
			r.Predecessors = append(r.Predecessors, u.record.GetName())
		}
	}
}

// hadData reports whether the node's copy of a volume had files before the task existed. Later ones come from its image.
func (c *claim) hadData(r *record) bool {
	stored := records().Resource(c.s, keyOf(r.GetName()))
	isOlder := stored != nil && stored.GetMeta().GetCreatedAt().AsTime().Before(createdAt(c.task))
	return isOlder && hasData(copyOn(r, c.node.GetId()))
}

// hasUnmountedData reports whether a consumer has left data in a volume that it no longer mounts, and no user has
// accepted that.
func (u use) hasUnmountedData() bool {
	isImplicit := strings.HasPrefix(u.GetSource(), volumespec.ImplicitPrefix(u.GetService())) // the plan has asked if it had files
	isLeft := u.GetUnmounted() && writes(u.consumer) && !u.GetAccepted()
	return isLeft && hasData(u.current()) && !isPin(u.record.GetName()) && !isImplicit
}

// startedEmpty returns a finding for each slot that uses a new volume in place of this one.
func (rs *recordSet) startedEmpty(r *record) (list []Finding) {
	for _, u := range r.GetUsers() {
		if !(use{u, r}).hasUnmountedData() || !Needed(rs.s, u) {
			continue
		}
		successor := first(rs.uses(u), func(o use) bool {
			return !o.GetUnmounted() && slices.Contains(o.record.GetPredecessors(), r.GetName())
		})
		if successor.record != nil {
			f := finding(StartedEmpty, r, u, nil)
			f.NewVolume = successor.record.GetName()
			list = append(list, f)
		}
	}
	return list
}
