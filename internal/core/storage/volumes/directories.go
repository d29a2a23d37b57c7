package volumes

import (
	"io"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file chooses the first node of a slot that stays with its bind mounts. Its pin then keeps it there.

// writesDirectoryAlone reports whether the only replica of a service writes to a directory of its node.
func writesDirectoryAlone(spec *api.ServiceSpec) bool {
	return hostdirs.Writes(spec.GetTask()) && spec.GetReplicated() != nil && !several(spec)
}

// keepsDirectory reports whether a service without volumespec.StayLabel gets a pin for its directories. It needs none if
// a volume or the ID of a node ties it to that node.
func keepsDirectory(spec *api.ServiceSpec) bool {
	if _, isLabeled := spec.GetAnnotations().GetLabels()[volumespec.StayLabel]; isLabeled || !writesDirectoryAlone(spec) {
		return false
	}
	namesNode := slices.ContainsFunc(spec.GetTask().GetPlacement().GetConstraints(), func(c string) bool {
		return strings.HasPrefix(strings.ReplaceAll(c, " ", ""), "node.id==")
	})
	return !namesNode && !volumespec.HasLocalVolume(spec.GetTask())
}

// MayBePinned reports whether a task may have a pin. Whether it has depends on its service.
func MayBePinned(t *api.Task) bool {
	a := t.GetServiceAnnotations()
	return volumespec.Stays(a) || t.GetSlot() != 0 && hostdirs.Writes(t.GetSpec()) && !volumespec.OptsOutOfStay(a)
}

// isOnNetwork reports whether all directories that a task writes are on network file systems, so that any node will do.
// A node lists those among its volumes, without an ID.
func isOnNetwork(t *api.Task, sent []*skepv1.LocalVolume) bool {
	if volumespec.Stays(t.GetServiceAnnotations()) || !hostdirs.Writes(t.GetSpec()) {
		return false
	}
	return !slices.ContainsFunc(t.GetSpec().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return hostdirs.IsWritten(m) && named(sent, path.Clean(m.GetSource())) == nil
	})
}

// readOnlySuffix ends the name of a directory that a task only reads.
const readOnlySuffix = ":ro"

// Directories is like Shared, for the bind mounts of a task that MayBePinned. Compare the names with SameData.
func Directories(t *api.Task) (names []string) {
	if !MayBePinned(t) {
		return nil
	}
	labeled := hostdirs.Labeled(t.GetServiceAnnotations(), t.GetSpec())
	for _, b := range hostdirs.Binds(t.GetSpec()) {
		if b.ReadOnly && !slices.Contains(labeled, b.Path) { // only one node has a labeled one, so even readers share it
			b.Path += readOnlySuffix
		}
		names = append(names, b.Path)
	}
	return names
}

// IsDirectory reports whether a name is from Directories.
func IsDirectory(name string) bool { return strings.HasPrefix(name, "/") }

// SameData reports whether a name from Shared or Directories stands for data that one of some others also does.
func SameData(name string, others []string) bool {
	if !IsDirectory(name) {
		return slices.Contains(others, name)
	}
	return slices.ContainsFunc(others, func(other string) bool { return IsDirectory(other) && bindOf(name).Shares(bindOf(other)) })
}

func bindOf(name string) hostdirs.Bind {
	dir, readOnly := strings.CutSuffix(name, readOnlySuffix)
	return hostdirs.Bind{Path: dir, ReadOnly: readOnly}
}

// choosePin chooses the node of a slot that is not pinned: that of its directories, if they have one.
func (q *query) choosePin(m mount, released bool) choice {
	c := q.createdOn(hostdirs.Labeled(q.task.GetServiceAnnotations(), q.task.GetSpec()))
	if c == nil && !released && !q.hasRun() {
		c = q.sharedOn(q.directories())
	}
	return choice{mount: m, copy: c, required: c != nil && q.protected}
}

// hasRun reports whether an earlier task of the slot has started, to whose node Observe is about to pin it.
func (q *query) hasRun() bool {
	return slices.ContainsFunc(Tasks(q.s, q.slot), func(t *api.Task) bool {
		return t.GetId() != q.task.GetId() && model.Started(t) && !neverRan(t)
	})
}

// neverRan reports whether a task was stopped while it waited for its directories, or sent to their node.
func neverRan(t *api.Task) bool {
	return len(Directories(t)) > 0 && !wanted(t) && t.GetStatus().GetContainer().GetContainerId() == ""
}

// directories returns the Directories of the task, if it has a pin. An extra replica has its own.
func (q *query) directories() []string {
	isPinned := volumespec.Stays(q.task.GetServiceAnnotations()) || keepsDirectory(q.spec)
	if !isPinned || q.isLaterReplica(q.spec, q.slot) {
		return nil
	}
	return Directories(q.task)
}

// createdOn returns an eligible node on which the swarm has created one of some directories, or else a parent or a
// subdirectory of one; otherwise nil.
func (q *query) createdOn(dirs []string) (found *nodeCopy) {
	if len(dirs) == 0 {
		return nil
	}
	for _, d := range hostdirs.Directories(q.s) {
		switch c := (&nodeCopy{NodeId: d.GetNodeId(), Hostname: d.GetHostname()}); {
		case q.s.Node(c.GetNodeId()) == nil || !q.eligible(c):
		case slices.Contains(dirs, d.GetPath()):
			return c
		case slices.ContainsFunc(dirs, func(dir string) bool { return hostpath.Overlap(dir, d.GetPath()) }):
			found = c
		}
	}
	return found
}

// sharedOn returns an eligible node to which another service of the stack is pinned that shares one of some directories,
// or nil. The oldest decides.
func (q *query) sharedOn(names []string) *nodeCopy {
	if len(names) == 0 {
		return nil
	}
	byAge := func(a, b *api.Service) int {
		return a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime())
	}
	for _, service := range slices.SortedStableFunc(q.stackServices(), byAge) {
		spec := service.GetSpec()
		t := standIn(service, firstSlot(q.s, spec))
		shares := slices.ContainsFunc(Directories(t), func(name string) bool { return SameData(name, names) })
		if !shares || !Tracked(spec) || sameService(slotOfTask(t), q.slot) {
			continue
		}
		for _, u := range inUse(q.uses(slotOfTask(t))) {
			if c := u.current(); c != nil && !c.GetExternal() && writes(u.consumer) && q.eligible(c) {
				return &nodeCopy{NodeId: c.GetNodeId(), Hostname: c.GetHostname()}
			}
		}
	}
	return nil
}

// ClaimDirectories is hostdirs.Claim for a task on the node of its data. Another is stopped, and so replaced there.
func ClaimDirectories(tx *store.Tx, random io.Reader, t *api.Task, existing map[string]string) (wait string, _ error) {
	s := tx.Snapshot()
	if s.Service(t.GetServiceId()) == nil || s.Node(t.GetNodeId()) == nil || !wanted(t) {
		return "the task is no longer wanted", nil
	}
	switch at := Locate(s, t); {
	case at.Undecided != "":
		return at.Undecided, nil
	case at.excludes(t.GetNodeId()):
		return "its data is on node " + at.Hostname, evict(tx, t)
	default:
		return hostdirs.Claim(tx, random, t, existing)
	}
}

// hasDirectories reports whether all data of a slot is in bind mounts, of which a node is known to have a copy.
func hasDirectories(s *store.Snapshot, slot Slot, nodeID string) bool {
	spec := Service(s, slot).GetSpec()
	return !volumespec.HasLocalVolume(spec.GetTask()) && hostdirs.HasData(s, spec, nodeID)
}
