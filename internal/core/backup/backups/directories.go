package backups

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file finds on which node the directories of an inventory are, and how they are nested.

// siteOf returns a record with the node on which a service's tasks are, or were last; nil if none has started.
func (inv *Inventory) siteOf(service *api.Service) (record *skepv1.SlotVolumes, isSpread bool) {
	tasks, nodes := slices.Collect(inv.s.TasksByService(service.GetId())), map[string]bool{}
	for _, t := range tasks {
		runs := t.GetDesiredState() == api.TaskState_RUNNING && t.GetStatus().GetState() == api.TaskState_RUNNING
		if runs || model.IsJob(service.GetSpec()) && hasRun(t) {
			nodes[t.GetNodeId()] = true
		}
	}
	if len(nodes) > 1 {
		return nil, true
	}
	nodeID, hostname := hostdirs.LastNode(inv.s, model.NameOf(service))
	if started := slices.DeleteFunc(tasks, func(t *api.Task) bool { return !hasRun(t) }); len(nodes) == 1 {
		nodeID = slices.Collect(maps.Keys(nodes))[0]
	} else if len(started) > 0 {
		nodeID = slices.MaxFunc(started, created).GetNodeId()
	}
	if nodeID == "" {
		return nil, false
	}
	if inv.s.Node(nodeID) == nil && model.IsJob(service.GetSpec()) && recoveries.Get(inv.s) != nil {
		return nil, false // it has not run since the recovery, so its directories are where their other users have them
	}
	for _, record := range volumes.Replicas(inv.s, model.NameOf(service)) {
		if record.GetCurrent().GetNodeId() == nodeID {
			return record, false
		}
	}
	hostname = cmp.Or(inv.s.Node(nodeID).GetDescription().GetHostname(), hostname, nodeID)
	return &skepv1.SlotVolumes{Service: model.NameOf(service), Slot: 1, Current: &skepv1.VolumeCopy{NodeId: nodeID, Hostname: hostname}}, false
}

// above returns the uses of the ancestors of a directory, outermost first. Those whose node is unknown may be on its node.
func (inv *Inventory) above(at location) (list []*use) {
	for dir := path.Dir(at.name); len(dir) > 1; dir = path.Dir(dir) {
		list = slices.Concat(inv.usesAt[location{at.nodeID, dir}], inv.usesAt[location{"", dir}], list)
	}
	return list
}

// writerOf returns the use of a service that writes to the place of a reader, or to the nearest directory above it, and
// whose backups have that; or nil.
func (inv *Inventory) writerOf(reader *use) *use {
	if !reader.mount.GetReadonly() {
		return nil
	}
	for _, u := range slices.Backward(slices.Concat(inv.above(reader.location()), inv.usesAt[reader.location()])) {
		if u.isStorable() && !u.mount.GetReadonly() {
			return u
		}
	}
	return nil
}

// orderDirectories completes the orders of the directories with how all services use the paths around them.
func (inv *Inventory) orderDirectories() {
	below := map[string][]*use{} // by the path of each ancestor
	for _, u := range inv.uses {
		for dir := path.Dir(u.GetName()); u.GetKind() == skepv1.Place_DIRECTORY && len(dir) > 1; dir = path.Dir(dir) {
			below[dir] = append(below[dir], u)
		}
	}
	for _, slot := range inv.slots {
		for _, order := range slot.Places {
			if IsDirectory(order.GetName()) {
				inv.orderDirectory(order, slot.NodeID(), below[order.GetName()])
			}
		}
	}
}

func (inv *Inventory) orderDirectory(order *skepv1.PlaceOrder, nodeID string, below []*use) {
	at := location{nodeID, order.GetName()}
	writes := func(u *use) bool { return !u.mount.GetReadonly() }
	above, same := inv.above(at), slices.Concat(inv.usesAt[at], inv.usesAt[location{"", at.name}])
	order.Written = slices.ContainsFunc(above, writes) || slices.ContainsFunc(same, writes)
	var untrusted []string
	if i := slices.IndexFunc(above, writes); i >= 0 {
		untrusted = append(untrusted, above[i].GetName())
	}
	for _, u := range same {
		untrusted = append(untrusted, inv.grantsAbove(u)...)
	}
	if len(untrusted) > 0 {
		order.Within = slices.MinFunc(untrusted, func(a, b string) int { return len(a) - len(b) })
	}
	for _, u := range below {
		switch nested := (location{nodeID, u.GetName()}); {
		case u.GetNodeId() != "" && u.GetNodeId() != nodeID, slices.Contains(order.GetNested(), u.GetName()):
		case inv.stored[nested] != nil, u.isOversized, inv.isExcludedByAll(nested, same):
			order.Nested = append(order.Nested, u.GetName())
		default:
			order.Written = order.GetWritten() || writes(u)
		}
	}
}

// isExcludedByAll reports whether each service that wants a directory stored has excluded a place below it. If some
// write to the directory, its readers have no say.
func (inv *Inventory) isExcludedByAll(nested location, users []*use) bool {
	writers := slices.DeleteFunc(slices.Clone(users), func(u *use) bool { return u.mount.GetReadonly() || !u.isStorable() })
	if len(writers) > 0 {
		users = writers
	}
	return !slices.ContainsFunc(users, func(user *use) bool {
		excludes := func(u *use) bool { return u.owner == user.owner && u.GetCoverage() == skepv1.Place_EXCLUDED }
		return user.isStorable() && !slices.ContainsFunc(inv.usesAt[nested], excludes)
	})
}

// grantsAbove returns the granted directories to which the tasks of a use confine its mount. Any user of the stack may
// have made links in them.
func (inv *Inventory) grantsAbove(u *use) (list []string) {
	for t := range inv.s.TasksByService(u.owner.GetId()) {
		var dirs []string
		_ = json.Unmarshal([]byte(t.GetAnnotations().GetLabels()[model.ConfinedLabel]), &dirs) // most tasks have no such label
		list = append(list, slices.DeleteFunc(dirs, func(dir string) bool {
			return !strings.HasPrefix(dir, "/") || dir == u.GetName() || !hostpath.Within(dir, u.GetName())
		})...)
	}
	return list
}
