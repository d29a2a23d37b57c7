package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// This file reports the data that a slot has lost or left behind.

func copyProblem(record *skepv1.SlotVolumes, code string, c *skepv1.VolumeCopy, text string) *skepv1.Problem {
	return &skepv1.Problem{
		Code: code, Severity: Impaired, Kind: OfServices, Names: []string{record.GetService()}, Since: c.GetLeftAt(),
		Text: text, Command: "skep volume ls " + record.GetService(),
	}
}

// missesNode reports whether a protected slot is needed, and the node of its data is not in the swarm.
func missesNode(s *store.Snapshot, record *skepv1.SlotVolumes) bool {
	isAbsent := record.GetCurrent() != nil && s.Node(record.GetCurrent().GetNodeId()) == nil
	if !isAbsent || !record.GetProtected() || !volumes.Needed(s, record) {
		return false
	}
	runsElsewhere := slices.ContainsFunc(volumes.Wanted(s, record), func(t *api.Task) bool { // it only reads now
		return t.GetStatus().GetState() == api.TaskState_RUNNING && s.Node(t.GetNodeId()) != nil
	})
	return !runsElsewhere && volumes.Undecided(s, record) == ""
}

// hasMissingWriter reports whether a slot, or another one with the same volume, missesNode.
func hasMissingWriter(s *store.Snapshot, nodeID, volume string, own *skepv1.SlotVolumes) bool {
	return missesNode(s, own) || slices.ContainsFunc(volumes.List(s, ""), func(r *skepv1.SlotVolumes) bool {
		return r.GetCurrent().GetNodeId() == nodeID && volumes.Has(r.GetCurrent(), volume) && missesNode(s, r)
	})
}

// missingNodeProblems reports a slot that missesNode. Of those that share all their volumes, the first stands for the
// rest.
func missingNodeProblems(s *store.Snapshot, record *skepv1.SlotVolumes) []*skepv1.Problem {
	if !missesNode(s, record) {
		return nil
	}
	slot, current := volumes.SlotName(record), record.GetCurrent()
	if volumes.SharesAll(volumes.Service(s, record).GetSpec()) {
		first := volumes.Replicas(s, record.GetService())[0]
		if first.GetSlot() != record.GetSlot() && first.GetCurrent().GetNodeId() == current.GetNodeId() && missesNode(s, first) {
			return nil
		}
	}
	var volume string
	if len(current.GetVolumes()) > 0 {
		volume = current.GetVolumes()[0].GetName()
	}
	return []*skepv1.Problem{copyProblem(record, nodeMissing, current, fmt.Sprintf("the data of %s is on node %s, which %s: "+
		"let that host join again. %s", slot, current.GetHostname(), volumes.Absence(s, current), ifLost(s, record, volume)))}
}

// isDisposable reports whether the copies that a slot has left behind are no problem: its service says that its data
// can be rebuilt, or was removed without having been protected.
func isDisposable(s *store.Snapshot, record *skepv1.SlotVolumes) bool {
	service := volumes.Service(s, record)
	return volumespec.OptsOutOfStay(service.GetSpec().GetAnnotations()) || service == nil && !record.GetProtected()
}

// disposableNotes names each service that isDisposable and has left data behind.
func disposableNotes(e *evaluation) (list []*skepv1.Problem) {
	for _, record := range e.volumes.Displaced {
		left := slices.DeleteFunc(slices.Clone(record.GetOthers()), func(c *skepv1.VolumeCopy) bool {
			return c.GetLost() || e.State.Node(c.GetNodeId()) == nil
		})
		isNoted := len(list) > 0 && list[len(list)-1].GetNames()[0] == record.GetService()
		if len(left) == 0 || isNoted || !isDisposable(e.State, record) {
			continue
		}
		p := copyProblem(record, "volume-unused", left[0], fmt.Sprintf("%s has left a copy of volume %s on node %s. "+
			"If that is not needed, run `skep volume dismiss %s`", volumes.SlotName(record), volumes.Names(left[0]), left[0].GetHostname(),
			record.GetService()))
		p.Text = cmp.Or(describeReading(e.State, record, left[0]), p.GetText())
		p.Severity, list = 0, append(list, p)
	}
	return list
}

// leftCopyProblems reports the copies that a slot has written to, and no longer uses.
func leftCopyProblems(s *store.Snapshot, record *skepv1.SlotVolumes) (list []*skepv1.Problem) {
	slot, current := volumes.SlotName(record), record.GetCurrent()
	add := func(code string, c *skepv1.VolumeCopy, format string, args ...any) {
		list = append(list, copyProblem(record, code, c, fmt.Sprintf(format, args...)))
	}
	for _, c := range record.GetOthers() {
		failedOver, reading := volumes.FailBackVolumes(s, record, c.GetNodeId()), describeReading(s, record, c)
		switch node := cmp.Or(volumes.NodeInUse(s, record, c), current.GetHostname()); {
		case current == nil: // released with its node; there is one copy until a task starts
		case c.GetLost() || isLostSince(s, c):
			add("volume-lost", c, "volume %s of %s was deleted or replaced on node %s, and a task started without the former data: restore it, "+
				"or accept that with `skep volume dismiss %[2]s`",
				volumes.Names(c), slot, c.GetHostname())
		case !mountsAny(s, record, c):
			add("volume-left-behind", c, "%s has left data in volume %s on node %s, and no longer mounts that volume: mount it again to go back, "+
				"or run `skep volume dismiss %[1]s`", slot, volumes.Names(c), c.GetHostname())
		case s.Node(c.GetNodeId()) == nil:
			revert, _ := revertAdvice(s, record)
			if revert != "" {
				revert += ", or "
			}
			add("volume-left-behind", c, "%s uses volume %s on node %s, but its former data is on node %s, which %[6]s: "+
				"let that host join again and run `skep volume assign %[1]s %[4]s`. If it is lost for good, %[5]s"+
				"accept the loss with `skep volume dismiss %[1]s`",
				slot, volumes.Names(c), node, c.GetHostname(), revert, volumes.Absence(s, c))
		case reading != "":
			add("volume-left-behind", c, "%s", reading)
		case len(failedOver) > 0:
			add("volume-left-behind", c, "%s has failed over to node %s. Node %s keeps the old data of volume %s, with the writes that the "+
				"standby missed. If the data in use is right, run `skep volume dismiss %s`. To go back with all its users, %s%s",
				slot, node, c.GetHostname(), strings.Join(failedOver, ", "), record.GetService(), volumes.AssignAdvice(s, record, c.GetNodeId()),
				volumes.AssignRemark(s, record, failedOver...))
		default:
			add("volume-left-behind", c,
				"%s has two copies of volume %s: it uses the one on node %s, and left its other data on node %s. "+
					"Skep does not copy data between them. "+
					"If the data in use is right, run `skep volume dismiss %[1]s`. To go back, %[5]s%[6]s",
				slot, volumes.Names(c), node, c.GetHostname(), volumes.AssignAdvice(s, record, c.GetNodeId()),
				volumes.AssignRemark(s, record, strings.Split(volumes.Names(c), ", ")...))
		}
	}
	return list
}

// describeReading says that a slot reads a copy in place of the one that it has written to, or returns "" if it does not.
func describeReading(s *store.Snapshot, record *skepv1.SlotVolumes, c *skepv1.VolumeCopy) string {
	dataNode, lost := volumes.ReadsInstead(s, record, c)
	if dataNode == nil {
		return ""
	}
	if lost {
		return fmt.Sprintf("%s reads a copy on node %s, but its data of volume %s was deleted or replaced on node %s: restore it, "+
			"or accept the loss with `skep volume assign %[1]s %[2]s`", volumes.SlotName(record), c.GetHostname(), volumes.Names(c),
			model.NodeName(dataNode)) + volumes.AssignRemark(s, record, strings.Split(volumes.Names(c), ", ")...)
	}
	return fmt.Sprintf("%s reads a copy on node %s, but its data of volume %s is on node %s: to go back, %s%s",
		volumes.SlotName(record), c.GetHostname(), volumes.Names(c), model.NodeName(dataNode),
		volumes.AssignAdvice(s, record, dataNode.GetId()), volumes.AssignRemark(s, record, strings.Split(volumes.Names(c), ", ")...))
}

// isLostSince reports whether all volumes of a copy have been deleted since a slot left them.
func isLostSince(s *store.Snapshot, c *skepv1.VolumeCopy) bool {
	copies := volumes.Copies(s, "")
	return len(c.GetVolumes()) > 0 && !slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool {
		return !slices.ContainsFunc(copies, func(o *skepv1.ListedCopy) bool {
			return o.GetLost() && o.GetNodeId() == c.GetNodeId() && o.GetVolume() == v.GetName()
		})
	})
}

// mountsAny reports whether a slot's next task mounts one of the volumes of a copy. That of a removed service would mount
// those of its last task.
func mountsAny(s *store.Snapshot, record *skepv1.SlotVolumes, c *skepv1.VolumeCopy) bool {
	service := volumes.Service(s, record)
	if service == nil {
		return slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool { return volumes.Has(record.GetCurrent(), v.GetName()) })
	}
	return slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return slices.ContainsFunc(c.GetVolumes(), func(v *skepv1.LocalVolume) bool { return v.GetSource() == m.GetSource() })
	})
}
