package volumes

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/lifecycle"
	"github.com/skep-dev/skep/internal/core/model"
)

// maxOthers bounds the other copies in a record; the oldest is dropped first.
const maxOthers = 8

func newCopy(n *api.Node) *skepv1.VolumeCopy {
	return &skepv1.VolumeCopy{NodeId: n.GetId(), Hostname: model.NodeName(n)}
}

// Mounted returns the local volumes that a task mounts on a node, without ids.
func Mounted(t *api.Task, node lifecycle.TemplateNode) []*skepv1.LocalVolume {
	expanded, err := lifecycle.Expand(t, node)
	if err != nil {
		return nil // its node rejects such a task
	}
	var list []*skepv1.LocalVolume
	for i, m := range t.GetSpec().GetContainer().GetMounts() {
		if name := expanded.GetMounts()[i].GetSource(); model.IsLocalVolume(m) && named(list, name) == nil {
			list = append(list, &skepv1.LocalVolume{Source: m.GetSource(), Name: name})
		}
	}
	return list
}

// mountedOn is Mounted for a node of the swarm.
func mountedOn(t *api.Task, n *api.Node) []*skepv1.LocalVolume { return Mounted(t, TemplateNode(n)) }

// TemplateNode returns what templates see of a node.
func TemplateNode(n *api.Node) lifecycle.TemplateNode {
	node := lifecycle.TemplateNode{ID: n.GetId(), Hostname: n.GetDescription().GetHostname()}
	node.Platform.OS, node.Platform.Architecture = n.GetDescription().GetPlatform().GetOs(), n.GetDescription().GetPlatform().GetArchitecture()
	return node
}

func named(list []*skepv1.LocalVolume, name string) *skepv1.LocalVolume {
	if i := slices.IndexFunc(list, func(v *skepv1.LocalVolume) bool { return v.GetName() == name }); i >= 0 {
		return list[i]
	}
	return nil
}

// other returns the record's other copy on a node, nil if there is none.
func other(record *skepv1.SlotVolumes, nodeID string) *skepv1.VolumeCopy {
	if i := slices.IndexFunc(record.GetOthers(), func(c *skepv1.VolumeCopy) bool { return c.GetNodeId() == nodeID }); i >= 0 {
		return record.GetOthers()[i]
	}
	return nil
}

// takeOther removes the record's other copy on a node and returns it, nil if there is none.
func takeOther(record *skepv1.SlotVolumes, nodeID string) *skepv1.VolumeCopy {
	c := other(record, nodeID)
	record.Others = slices.DeleteFunc(record.Others, func(o *skepv1.VolumeCopy) bool { return o == c })
	return c
}

// addOther adds a copy in place of any other on its node.
func addOther(record *skepv1.SlotVolumes, c *skepv1.VolumeCopy) {
	takeOther(record, c.GetNodeId())
	record.Others = append(record.Others, c)
	record.Others = record.Others[max(0, len(record.Others)-maxOthers):]
}

// leave marks the current copy as left behind and moves it to the other copies.
func leave(record *skepv1.SlotVolumes, now time.Time) {
	if c := record.GetCurrent(); c != nil {
		c.LeftAt = timestamppb.New(now)
		addOther(record, c)
	}
	record.Current = nil
}

// use makes a copy the current one.
func use(record *skepv1.SlotVolumes, c *skepv1.VolumeCopy) {
	c.LeftAt, c.Lost = nil, false
	record.Current = c
}

// belongTo associates the record with the service that currently has its name.
func belongTo(record *skepv1.SlotVolumes, s *api.Service) {
	if record.GetServiceId() != s.GetId() {
		record.ServiceId, record.After = s.GetId(), nil
	}
	record.Stay, record.Guarded = model.Stays(s.GetSpec().GetAnnotations()), model.GuardsData(s.GetSpec().GetAnnotations())
}

func createdAt(t *api.Task) time.Time { return t.GetMeta().GetCreatedAt().AsTime() }

// wanted reports whether a task has not ended and is not being stopped.
func wanted(t *api.Task) bool {
	return t.GetDesiredState() <= api.TaskState_COMPLETE && !model.Terminal(t.GetStatus().GetState())
}

// down reports whether a node is down, or not in the swarm.
func down(n *api.Node) bool { return n == nil || n.GetStatus().GetState() == api.NodeStatus_DOWN }
