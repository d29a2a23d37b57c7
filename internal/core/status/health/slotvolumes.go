package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file reports the data that a slot has lost or left behind.

func copyProblem(record *skepv1.SlotVolumes, code string, c *skepv1.VolumeCopy, text string, find advice) dataProblem {
	p := aboutData(code, record.GetService(), text, find)
	p.Since = c.GetLeftAt()
	return p
}

// lostVolumeProblems reports the protected slots whose node is up, and no longer has their data. They are listed before
// the errors of their tasks, which know nothing of standbys and backups.
func lostVolumeProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, record := range e.volumes.Displaced {
		list = append(list, e.advised(lostDataProblems(e.State, record)...)...)
	}
	return list
}

func lostDataProblems(s *store.Snapshot, record *skepv1.SlotVolumes) []dataProblem {
	current := record.GetCurrent()
	if !missesData(s, record) || followsFirstReplica(s, record, missesData) {
		return nil
	}
	code := problemcode.VolumeLost
	if standby.StandingIn(s, record) != nil {
		code = problemcode.StandbyAvailable
	}
	text := fmt.Sprintf("node %s no longer has the data of %s: volume %s is missing, or was deleted or replaced",
		current.GetHostname(), volumes.SlotName(record), volumes.Names(current))
	p := copyProblem(record, code, current, text, func(a remedy.Advisor) []*skepv1.Remedy {
		return slices.Concat([]*skepv1.Remedy{a.Reattach(record, current.GetNodeId())}, a.AfterLoss(record),
			[]*skepv1.Remedy{a.AcceptLoss(record, current.GetNodeId())})
	})
	if len(volumes.Tasks(s, record)) > 0 {
		p.Severity = Outage
	}
	return []dataProblem{p}
}

// missesData reports whether a protected slot is needed, and a node that is up has lost its data. A task that had opened
// its files before may still run.
func missesData(s *store.Snapshot, record *skepv1.SlotVolumes) bool {
	current := record.GetCurrent()
	if !current.GetLost() || !record.GetProtected() || record.GetHeld() != "" || !model.NodeReady(s.Node(current.GetNodeId())) {
		return false
	}
	return volumes.Needed(s, record) && volumes.Undecided(s, record) == ""
}

// followsFirstReplica reports whether a slot shares all its volumes with the first one of its service, which has the
// same fault.
func followsFirstReplica(s *store.Snapshot, record *skepv1.SlotVolumes, hasFault func(*store.Snapshot, *skepv1.SlotVolumes) bool) bool {
	if !volumes.SharesAll(volumes.Service(s, record).GetSpec()) {
		return false
	}
	first := volumes.Replicas(s, record.GetService())[0]
	return first.GetSlot() != record.GetSlot() && first.GetCurrent().GetNodeId() == record.GetCurrent().GetNodeId() && hasFault(s, first)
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

// missingNodeProblems reports a slot that missesNode.
func missingNodeProblems(s *store.Snapshot, record *skepv1.SlotVolumes) []dataProblem {
	if !missesNode(s, record) || followsFirstReplica(s, record, missesNode) {
		return nil
	}
	current := record.GetCurrent()
	text := fmt.Sprintf("the data of %s is on node %s, which %s", volumes.SlotName(record), current.GetHostname(), volumes.Absence(s, current))
	find := ifNodeIsLost(s, record, "", current.GetNodeId(), current.GetHostname())
	hasNotFailed := func(p *skepv1.RecoveryPlace) bool { return p.GetError() == "" }
	if slices.ContainsFunc(recoveryplan.Unrestored(s, record), hasNotFailed) { // the other remedies would compete with it
		text, find = text+". The recovery has yet to restore it: `skep backup restore --from` continues that", nil
	}
	return []dataProblem{copyProblem(record, problemcode.VolumeNodeMissing, current, text, find)}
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
		p, isReading := readingProblem(e.State, record, left[0])
		if !isReading {
			text := fmt.Sprintf("%s has left a copy of volume %s on node %s",
				volumes.SlotName(record), volumes.Names(left[0]), left[0].GetHostname())
			p = copyProblem(record, "", left[0], text, func(a remedy.Advisor) []*skepv1.Remedy {
				return []*skepv1.Remedy{a.DismissService("accept that", record.GetService())}
			})
		}
		p.Code, p.Severity, list = problemcode.VolumeUnused, 0, append(list, e.advised(p)...)
	}
	return list
}

// leftCopyProblems reports the copies that a slot has written to, and no longer uses.
func leftCopyProblems(s *store.Snapshot, record *skepv1.SlotVolumes) (list []dataProblem) {
	if record.GetCurrent() == nil { // released with its node; there is one copy until a task starts
		return nil
	}
	for _, c := range record.GetOthers() {
		list = append(list, leftCopyProblem(s, record, c))
	}
	return list
}

func leftCopyProblem(s *store.Snapshot, record *skepv1.SlotVolumes, c *skepv1.VolumeCopy) dataProblem {
	slot, names, left := volumes.SlotName(record), volumes.Names(c), c.GetHostname()
	inUse := cmp.Or(volumes.NodeInUse(s, record, c), record.GetCurrent().GetHostname())
	leftBehind := func(text string, find advice) dataProblem {
		return copyProblem(record, problemcode.VolumeLeftBehind, c, text, find)
	}
	const keep = "keep the data in use"
	switch {
	case c.GetLost() || isLostSince(s, c):
		text := fmt.Sprintf("volume %s of %s was deleted or replaced on node %s, and a task started without the former data", names, slot, left)
		return copyProblem(record, problemcode.VolumeLost, c, text, func(a remedy.Advisor) []*skepv1.Remedy {
			return append(replacements(a, record), a.Dismiss("accept the loss", record))
		})
	case !mountsAny(s, record, c):
		text := fmt.Sprintf("%s has left data in volume %s on node %s, and no longer mounts that volume", slot, names, left)
		return leftBehind(text, func(a remedy.Advisor) []*skepv1.Remedy {
			return []*skepv1.Remedy{a.Remount(record, c.GetVolumes()[0].GetName()), a.Dismiss("accept that", record)}
		})
	case s.Node(c.GetNodeId()) == nil:
		text := fmt.Sprintf("%s uses volume %s on node %s, but its former data is on node %s, which %s",
			slot, names, inUse, left, volumes.Absence(s, c))
		return leftBehind(text, func(a remedy.Advisor) []*skepv1.Remedy {
			return slices.Concat([]*skepv1.Remedy{a.Rejoin("get that data back", left)}, replacements(a, record),
				[]*skepv1.Remedy{a.Dismiss("accept the loss", record)})
		})
	}
	if p, isReading := readingProblem(s, record, c); isReading {
		return p
	}
	if failedOver := volumes.FailBackVolumes(s, record, c.GetNodeId()); len(failedOver) > 0 {
		text := fmt.Sprintf("%s has failed over to node %s. Node %s keeps the old data of volume %s, with the writes that the standby missed",
			slot, inUse, left, strings.Join(failedOver, ", "))
		return leftBehind(text, func(a remedy.Advisor) []*skepv1.Remedy {
			return []*skepv1.Remedy{a.DismissService(keep, record.GetService()), a.Assign("go back with all its users", record, c.GetNodeId())}
		})
	}
	text := fmt.Sprintf("%s has two copies of volume %s: it uses the one on node %s, and left its other data on node %s. "+
		"Skep does not copy data between them", slot, names, inUse, left)
	return leftBehind(text, func(a remedy.Advisor) []*skepv1.Remedy {
		return []*skepv1.Remedy{a.Assign("go back", record, c.GetNodeId()), a.Dismiss(keep, record)}
	})
}

// replacements returns the ways to give a slot that has started without its data an earlier copy. Status keeps
// reporting the loss until that is dismissed.
func replacements(a remedy.Advisor, record *skepv1.SlotVolumes) []*skepv1.Remedy {
	a.Persists = nil
	return a.Recoveries(record)
}

// readingProblem reports a slot that reads a copy in place of the one that it has written to, if it does.
func readingProblem(s *store.Snapshot, record *skepv1.SlotVolumes, c *skepv1.VolumeCopy) (_ dataProblem, isReading bool) {
	dataNode, lost := volumes.ReadsInstead(s, record, c)
	if dataNode == nil {
		return dataProblem{}, false
	}
	where, goal := "is", "go back"
	if lost {
		where, goal = "was deleted or replaced", "accept the loss"
	}
	text := fmt.Sprintf("%s reads a copy on node %s, but its data of volume %s %s on node %s",
		volumes.SlotName(record), c.GetHostname(), volumes.Names(c), where, model.NodeName(dataNode))
	return copyProblem(record, problemcode.VolumeLeftBehind, c, text, func(a remedy.Advisor) (list []*skepv1.Remedy) {
		if lost {
			list = replacements(a, record)
		}
		return append(list, a.Assign(goal, record, dataNode.GetId()))
	}), true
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
