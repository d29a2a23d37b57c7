package restores

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// This file lists the volumes of a copy, and decides on which nodes they are restored.

// CopyVolume is a volume of a copy.
type CopyVolume struct {
	*skepv1.CopiedVolume

	// Restore is the transfer that is restoring it already, or nil.
	Restore *skepv1.VolumeTransfer
	// Place is the data of the source that it is to get, or nil. The caller of Match then sets Backup.
	Place  *skepv1.Place
	Backup *skepv1.BackupLocator

	// source is the name that its mounts have, which may be a template.
	source string
	// replica counts from 1 if each replica has a volume of its own, and is 0 otherwise.
	replica uint64
	mounts  []serviceMount
	// nodeID is that of the node that has it or will have it; "" if that is open.
	nodeID string
	// exists is set if the swarm has a record of it.
	exists bool
}

// serviceMount is a mount of a service of a copy.
type serviceMount struct {
	spec  *api.ServiceSpec
	mount *api.Mount
}

// maxReplicas bounds the volumes for one mount. Further replicas start empty, as those that are added later do.
const maxReplicas = 256

// volumeName returns the name of the volume that one slot of a service has for a mount.
func volumeName(spec *api.ServiceSpec, m *api.Mount, slot uint64) string {
	task := &api.Task{
		ServiceAnnotations: spec.GetAnnotations(), Slot: slot,
		Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Mounts: []*api.Mount{m}}}},
	}
	if list := volumes.Mounted(task, volumes.TemplateNode(nil)); len(list) > 0 {
		return list[0].GetName()
	}
	return m.GetSource()
}

// addMount adds the volumes for one mount of a service.
func (c *Copy) addMount(spec *api.ServiceSpec, m *api.Mount) {
	if !volumespec.IsNodeVolume(m) {
		return
	}
	first, last := uint64(0), uint64(0)
	if strings.Contains(m.GetSource(), ".Task.Slot") {
		first, last = 1, min(max(1, uint64(model.Replicas(spec))), maxReplicas)
	}
	for replica := first; replica <= last; replica++ {
		name := volumeName(spec, m, replica)
		i := slices.IndexFunc(c.Volumes, func(v *CopyVolume) bool { return v.GetName() == name })
		if i < 0 {
			v := &CopyVolume{CopiedVolume: &skepv1.CopiedVolume{Name: name}, source: stackcopies.SourceOf(spec, m), replica: replica}
			c.findExisting(v)
			i, c.Volumes = len(c.Volumes), append(c.Volumes, v)
		}
		c.Volumes[i].mounts = append(c.Volumes[i].mounts, serviceMount{spec, m})
	}
}

// findExisting completes a volume with what the swarm has of it.
func (c *Copy) findExisting(v *CopyVolume) {
	for _, t := range transfers.List(c.s) {
		if t.GetForService() != "" && !transfers.Ended(t) && slices.Contains(transfers.Names(t), v.GetName()) {
			v.Restore, v.nodeID = t, t.GetToNodeId()
		}
	}
	recorded := slices.IndexFunc(c.Record.GetVolumes(), func(old *skepv1.CopiedVolume) bool { return old.GetName() == v.GetName() })
	if recorded >= 0 && v.Restore != nil {
		v.CopiedVolume = c.Record.GetVolumes()[recorded]
		return
	}
	v.nodeID, v.exists = volumes.NodeOf(c.s, v.GetName())
	isMissing := slices.Contains(stackcopies.Missing(c.s, c.Record.GetStack()), v.GetName())
	v.Kept = !c.IsNew && (v.exists || !isMissing && len(volumes.MountedBy(c.s, v.GetName())) > 0)
}

// meets reports whether some task mounts two volumes, which must therefore be on one node.
func (v *CopyVolume) meets(other *CopyVolume) bool {
	isOfOneReplica := v.replica == 0 || other.replica == 0 || v.replica == other.replica
	return isOfOneReplica && slices.ContainsFunc(v.mounts, func(a serviceMount) bool {
		return slices.ContainsFunc(other.mounts, func(b serviceMount) bool { return a.spec == b.spec })
	})
}

// groups divides the volumes into those that must be on one node.
func (c *Copy) groups() (list [][]*CopyVolume) {
	for rest := slices.Clone(c.Volumes); len(rest) > 0; {
		group := []*CopyVolume{rest[0]}
		rest = rest[1:]
		isLinked := func(v *CopyVolume) bool { return slices.ContainsFunc(group, v.meets) }
		for i := slices.IndexFunc(rest, isLinked); i >= 0; i = slices.IndexFunc(rest, isLinked) {
			group = append(group, rest[i])
			rest = slices.Delete(rest, i, i+1)
		}
		list = append(list, group)
	}
	return list
}

// Transfers returns the restores for the volumes that have a Backup, with their target nodes.
func (c *Copy) Transfers() (list []*skepv1.VolumeTransfer, _ error) {
	for _, group := range c.groups() {
		t := &skepv1.VolumeTransfer{Kind: skepv1.VolumeTransfer_RESTORE}
		for _, v := range group {
			if v.Backup == nil {
				continue
			}
			t.Backup, t.ForService = cmp.Or(t.GetBackup(), v.Backup), cmp.Or(t.GetForService(), v.mounts[0].spec.GetAnnotations().GetName())
			t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{
				Name: v.GetName(), BackupName: v.Place.GetName(), Backup: v.Backup, Labels: c.labelsOf(v),
			})
		}
		if len(t.GetVolumes()) == 0 {
			continue
		}
		n := nodeFor(c.s, group)
		if n == nil {
			return nil, model.Errorf(model.Precondition, "no available node meets the constraints of the services that mount volume %s: "+
				"check them, and `skep nodes`", strings.Join(transfers.Names(t), ", "))
		}
		t.ToNodeId, t.To = n.GetId(), model.NodeName(n)
		list = append(list, t)
	}
	return list, nil
}

// labelsOf returns the labels that a node would give a volume when it creates it for a task.
func (c *Copy) labelsOf(v *CopyVolume) map[string]string {
	labels := map[string]string{}
	maps.Copy(labels, v.mounts[0].mount.GetVolumeOptions().GetLabels())
	labels[stackname.Label] = c.Record.GetStack()
	return labels
}

// nodeFor returns a node on which the services that mount some volumes may run, or nil. That is the node with some of
// these volumes, or else the one with the data of the source, which is known to reach the target.
func nodeFor(s *store.Snapshot, group []*CopyVolume) *api.Node {
	var all []constraint.Constraint
	var own, ofSource []*api.Node
	for _, v := range group {
		for _, m := range v.mounts {
			constraints, _ := teams.Constraints(s, m.spec) // the plan of the deployment reports invalid ones
			all = append(all, constraints...)
		}
		if n := s.Node(v.nodeID); n != nil {
			own = append(own, n)
		}
		if n := s.Node(v.Place.GetNodeId()); n != nil {
			ofSource = append(ofSource, n)
		}
	}
	if len(own) > 0 {
		return own[0]
	}
	others := slices.SortedFunc(s.Nodes(), func(a, b *api.Node) int { return cmp.Compare(model.NodeName(a), model.NodeName(b)) })
	for _, n := range slices.Concat(ofSource, others) {
		if transfers.CheckNode(n) == nil && model.TakesTasks(n) && constraint.MatchAll(all, n) {
			return n
		}
	}
	return nil
}
