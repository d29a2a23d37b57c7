package clustervol

import (
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// View is the input of Decide.
type View struct {
	// Volume is nil if it has been removed.
	Volume *api.Volume
	// Tasks are those that were given the volume, in the order of their IDs.
	Tasks []*api.Task
	// Node returns the node with an ID, or nil if it has been removed.
	Node func(id string) *api.Node
	// Removed returns when this leader first saw that a node has been removed.
	Removed func(nodeID string) time.Time
	// HasController is whether a node runs the controller of the volume's driver.
	HasController bool
}

// Decide returns the changes to a volume's record and tasks that need no driver: it records which attachments to begin
// and to end, and stops the tasks of a volume that is drained or gone.
func Decide(view View, now time.Time) model.Plan {
	var p model.Plan
	old := view.Volume
	if old == nil || old.GetPendingDelete() || old.GetSpec().GetAvailability() == api.VolumeSpec_DRAIN {
		p.Changes = evict(view.Tasks)
		if old == nil {
			return p
		}
	}
	if old.GetPendingDelete() && old.GetVolumeInfo() == nil && note(old, requestedKey) == "" {
		p.Changes = append(p.Changes, model.Change{Kind: model.Remove, Object: old})
		return p
	}
	d := decision{View: view, v: model.Clone(old), now: now}
	if old.GetVolumeInfo() == nil && view.HasController && Adopted(old) == "" {
		if note(old, requestedKey) == "" {
			setNote(d.v, storageNameKey, portableName(old))
		}
		setNote(d.v, requestedKey, "true")
	}
	if old.GetVolumeInfo() != nil && !old.GetPendingDelete() && !tooSmall(old) {
		setNote(d.v, errorKey, "") // a growth that failed was withdrawn
	}
	d.survey()
	for _, st := range d.v.GetPublishStatus() {
		d.release(st)
	}
	d.attach()
	if !failing(d.v) {
		setNote(d.v, failingKey, "")
	}
	p.Wake = d.wake
	if !proto.Equal(old, d.v) {
		p.Changes = append(p.Changes, model.Change{Kind: model.Update, Object: d.v})
	}
	return p
}

// evict shuts tasks down, to be replaced whatever their restart policy says.
func evict(tasks []*api.Task) []model.Change {
	var changes []model.Change
	for _, t := range tasks {
		if model.HoldsResources(t) && t.GetDesiredState() <= api.TaskState_COMPLETE {
			t = model.Clone(t)
			t.DesiredState = api.TaskState_SHUTDOWN
			model.SetTaskLabel(t, workload.EvictedLabel, "true")
			changes = append(changes, model.Change{Kind: model.Update, Object: t})
		}
	}
	return changes
}

// decision is one run of Decide.
type decision struct {
	View

	v    *api.Volume // the edited copy
	now  time.Time
	wake time.Time
	// starting lists the nodes with a task that should run. busy holds those with a task that may have the volume
	// mounted, and held those with a task that will start later.
	starting   []string
	busy, held map[string]bool
}

// survey groups the nodes by the state of their tasks, and records the slots that keep the volume.
func (d *decision) survey() {
	d.busy, d.held = map[string]bool{}, map[string]bool{}
	for _, t := range d.Tasks {
		node := t.GetNodeId()
		if !Uses(t, d.Node(node)) {
			continue
		}
		if slot := slotName(t); keeps(t, d.v) && !slices.Contains(notes(d.v, slotKey), slot) {
			a := d.v.GetSpec().GetAnnotations()
			a.Indices = append(a.Indices, &api.IndexEntry{Key: slotKey, Val: slot})
		}
		switch desired := t.GetDesiredState(); {
		case desired < api.TaskState_RUNNING:
			d.held[node] = true
		case desired <= api.TaskState_COMPLETE:
			d.starting, d.busy[node] = append(d.starting, node), true
		default:
			d.busy[node] = true
		}
	}
}

// release advances the end of an attachment that is no longer needed.
func (d *decision) release(st *api.VolumePublishStatus) {
	node := st.GetNodeId()
	contested := Exclusive(d.v.GetSpec().GetAccessMode()) && len(d.starting) > 0
	was := st.GetState()
	if d.busy[node] || d.held[node] && !contested {
		return
	}
	switch {
	case was == api.VolumePublishStatus_PENDING_PUBLISH: // the node has not received it, but the driver may have attached it
		st.State = api.VolumePublishStatus_PENDING_UNPUBLISH
	case d.stopped(node):
		st.State = api.VolumePublishStatus_PENDING_UNPUBLISH
	case was == api.VolumePublishStatus_PUBLISHED:
		st.State = api.VolumePublishStatus_PENDING_NODE_UNPUBLISH
	}
	if st.GetState() != was {
		st.Message = ""
	}
}

// stopped reports whether a node that cannot report has stopped its fenced tasks.
func (d *decision) stopped(nodeID string) bool {
	if n := d.Node(nodeID); n != nil {
		return nodespec.LeasesExpired(n)
	}
	// A removed node may still be running, but it cannot renew its lease.
	expiry := d.Removed(nodeID).Add(nodespec.FenceLease + nodespec.LeaseMargin)
	if d.now.Before(expiry) {
		d.wake = model.Earlier(d.wake, expiry)
		return false
	}
	return true
}

// attach records the attachments that tasks are waiting for.
func (d *decision) attach() {
	if d.v.GetVolumeInfo() == nil || d.v.GetPendingDelete() || d.v.GetSpec().GetAvailability() == api.VolumeSpec_DRAIN {
		return
	}
	for _, node := range d.starting {
		n := d.Node(node)
		info := driverOn(n, Driver(d.v))
		// A node that has joined again has a new ID, but the same for the driver. Detaching the old one would detach it too.
		same := func(st *api.VolumePublishStatus) bool {
			return st.GetNodeId() == node || st.GetPublishContext()[driverNodeKey] == info.GetNodeId() && d.ending(st)
		}
		isNodeReady := info != nil && n.GetStatus().GetState() == api.NodeStatus_READY
		isTaken := Exclusive(d.v.GetSpec().GetAccessMode()) && len(d.v.GetPublishStatus()) > 0
		if !isNodeReady || isTaken || slices.ContainsFunc(d.v.GetPublishStatus(), same) {
			continue
		}
		d.v.PublishStatus = append(d.v.PublishStatus, &api.VolumePublishStatus{NodeId: node, PublishContext: map[string]string{
			driverNodeKey: info.GetNodeId(), attachmentKey: strconv.FormatUint(d.v.GetMeta().GetVersion().GetIndex(), 10),
		}})
	}
}

// ending reports whether an attachment is being given up, or will be once its node's lease has expired.
func (d *decision) ending(st *api.VolumePublishStatus) bool {
	return !d.busy[st.GetNodeId()] || d.Node(st.GetNodeId()).GetStatus().GetState() != api.NodeStatus_READY
}

func tooSmall(v *api.Volume) bool {
	return v.GetSpec().GetCapacityRange().GetRequiredBytes() > v.GetVolumeInfo().GetCapacityBytes()
}
