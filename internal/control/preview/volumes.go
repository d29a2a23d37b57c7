package preview

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/placement"
)

// planData adds the slots whose data would move off an updated node, also those without a task. It knows only what the
// state shows, not what the nodes would refuse.
func planData(s *store.Snapshot, updated *api.Node, moves map[string]*NodeMove) {
	for _, record := range volumes.List(s, "") {
		if record.GetCurrent().GetNodeId() != updated.GetId() || !transfers.Leaves(s, updated, record) {
			continue
		}
		service := volumes.Service(s, record)
		m := cmp.Or(moves[service.GetId()], newMove(s, service))
		moves[service.GetId()] = m
		m.takeData()
		if orch.Lost(updated) {
			m.Blocked = "its data cannot move while the node is down"
		}
		if m.Blocked != "" || transfers.Active(s, record) != nil {
			continue
		}
		t, err := transfers.New(s, skepv1.VolumeTransfer_MOVE, record)
		t.Drain = true
		if err == nil {
			err = transfers.Gather(s, t)
		}
		if err == nil {
			err = checkTarget(s, t)
		}
		if err != nil {
			m.Blocked = err.Error()
		}
		for _, slot := range t.GetSlots() { // the other users of its volumes go with it
			if other := moves[volumes.Service(s, slot).GetId()]; other != nil && err == nil {
				other.takeData()
			}
		}
	}
}

// checkTarget returns why no node can take a move. A move never goes to a node that has another copy of its volumes.
func checkTarget(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	place := func(avoid []string) (*api.Node, error) {
		return transfers.Place(s, placement.Scheduler(s, s.Whole().Tasks()), t, avoid)
	}
	best, err := place(nil)
	if err != nil {
		return err
	}
	var taken []string
	var inTheWay *skepv1.ListedCopy
	for _, c := range volumes.Copies(s.Whole(), "") {
		if c.GetLost() || !slices.Contains(transfers.Names(t), c.GetVolume()) {
			continue
		}
		taken = append(taken, c.GetNodeId())
		if c.GetNodeId() == best.GetId() {
			inTheWay = c
		}
	}
	if _, err := place(taken); err == nil || inTheWay == nil {
		return err
	}
	problem := "node " + inTheWay.GetHostname() + " has another copy of volume " + inTheWay.GetVolume() + ", and no other node can take it"
	if inTheWay.GetRole() == skepv1.ListedCopy_UNUSED {
		problem += ": " + volumes.DeleteCopyAdvice(inTheWay.GetVolume(), inTheWay.GetHostname())
	}
	return model.Errorf(model.Exists, "%s", problem)
}

// takeData records that a drain moves the service's volumes with its tasks.
func (m *NodeMove) takeData() {
	m.Data, m.Volumes, m.Disposable, m.StartFirst = true, false, false, false
}

// anchor returns the name of the slot whose local volumes keep an unscheduled task on a node, or "". Slots that share a
// volume get the same name, because one move takes them all.
func anchor(s *store.Snapshot, t *api.Task, node *api.Node) string {
	record := volumes.Find(s, t.GetServiceAnnotations().GetName(), t.GetSlot())
	current := record.GetCurrent()
	hasVolumesThere := current.GetNodeId() == node.GetId() && len(current.GetVolumes()) > 0
	if !hasVolumesThere || !reason.OfTask(t).Has(reason.VolumeNodeRequired) {
		return ""
	}
	if owner, err := volumes.Resolve(s, current.GetVolumes()[0].GetName()); err == nil && owner.GetCurrent().GetNodeId() == node.GetId() {
		return volumes.SlotName(owner)
	}
	return volumes.SlotName(record)
}

// drainingData returns the slots whose data has not left a node, or whose tasks are still starting on the new one.
func drainingData(s *store.Snapshot, n *api.Node) []DrainingTask {
	var list []DrainingTask
	for _, d := range transfers.Drains(s) {
		stuck := d.Failure() != "" && d.Last.GetToNodeId() == "" || orch.Lost(n)
		if d.Record.GetCurrent().GetNodeId() == n.GetId() && (!stuck || nodespec.DrainOf(n) != nodespec.DrainForced) {
			list = append(list, DrainingTask{
				Name: volumes.SlotName(d.Record), Service: d.Record.GetService(), Blocked: stuck,
				Reason: cmp.Or(d.Wait, d.Failure(), "its data is about to move"),
			})
		}
	}
	for _, t := range transfers.List(s) {
		if t.GetDrain() && t.GetFromNodeId() == n.GetId() && transfers.Starting(t) && nodespec.DrainOf(n) != nodespec.DrainForced {
			slot := t.GetSlots()[0]
			list = append(list, DrainingTask{
				Name: volumes.SlotName(slot), Service: slot.GetService(), Reason: "it is starting on node " + t.GetTo(),
			})
		}
	}
	return list
}

// covered reports whether a list has the slot of a task.
func covered(list []DrainingTask, t *api.Task) bool {
	return slices.ContainsFunc(list, func(d DrainingTask) bool { return d.Name == model.SlotName(t) })
}
