package backups

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// Gap is a set of local volumes that a slot mounts, and that its node cannot back up.
type Gap struct {
	Slot *skepv1.Slot
	// Sources are those of the mounts.
	Sources []string
	Node    string
	// Engine is set if the node runs Docker Engine, which makes no backups.
	Engine bool
}

// explain returns the cause of the gap, and how to close it.
func (g Gap) explain() (reason, remedy string) {
	if g.Engine {
		return "node " + g.Node + " runs Docker Engine", "run the service on a Skep node"
	}
	return "it was created on node " + g.Node + " with a driver or driver options",
		"use a plain volume, or declare the driver and its options in the mount to leave it out"
}

// String describes the gap, and how to close it.
func (g Gap) String() string {
	reason, remedy := g.explain()
	return fmt.Sprintf("volume %s of %s is not backed up, because %s: %s",
		strings.Join(g.Sources, ", "), volumes.SlotName(g.Slot), reason, remedy)
}

// Gaps returns the gaps in the backups that the labels of a spec configure, by slot.
func Gaps(s *store.Snapshot, spec *api.ServiceSpec) []Gap {
	if !HasOwn(s, &api.Service{Spec: spec}) {
		return nil
	}
	return gaps(s, spec, volumes.List(s, spec.GetAnnotations().GetName()))
}

// gaps returns the gaps that backups of a spec would have. Only its node knows that a volume has driver options: it
// shows when a task has started on a volume that the slot's record lacks. records are those of all its slots.
func gaps(s *store.Snapshot, spec *api.ServiceSpec, records []*skepv1.SlotVolumes) []Gap {
	name, c := spec.GetAnnotations().GetName(), selectionOf(spec, nil)
	id, labels := s.IDByName(model.Services, name), c.labels
	if id == "" || !volumes.Tracked(spec) {
		return nil
	}
	var gaps []Gap
	bySlot := map[uint64]*skepv1.SlotVolumes{}
	for _, record := range records {
		bySlot[record.GetSlot()] = record
	}
	started := lastStarted(slices.Collect(s.TasksByService(id)))
	for _, slot := range slices.Sorted(maps.Keys(started)) {
		task, record := started[slot], bySlot[slot]
		if n, mounted := s.Node(task.GetNodeId()), localSources(task.GetSpec()); model.Foreign(n.GetDescription()) && len(mounted) > 0 {
			gaps = append(gaps, Gap{Slot: &skepv1.Slot{Service: name, Slot: slot}, Sources: mounted, Node: model.NodeName(n), Engine: true})
			continue
		}
		recorded := record.GetCurrent().GetVolumes()
		if record != nil && record.GetCurrent().GetNodeId() != task.GetNodeId() || len(recorded) > 0 && labels[volumespec.BackupDumpLabel] != "" {
			continue // it was released or moved since, or its files are not what is stored
		}
		missing := slices.DeleteFunc(localSources(spec.GetTask()), func(source string) bool {
			return c.excludes(source) || !slices.Contains(localSources(task.GetSpec()), source) ||
				slices.ContainsFunc(recorded, func(v *skepv1.LocalVolume) bool { return v.GetSource() == source })
		})
		if len(missing) > 0 {
			node := cmp.Or(s.Node(task.GetNodeId()).GetDescription().GetHostname(), task.GetNodeId())
			gaps = append(gaps, Gap{Slot: &skepv1.Slot{Service: name, Slot: slot}, Sources: missing, Node: node})
		}
	}
	return gaps
}

// lastStarted returns the newest task of each slot whose container has started.
func lastStarted(tasks []*api.Task) map[uint64]*api.Task {
	last := map[uint64]*api.Task{}
	for _, t := range tasks {
		if old := last[t.GetSlot()]; hasRun(t) && (old == nil || created(t, old) > 0) {
			last[t.GetSlot()] = t
		}
	}
	return last
}

// hasRun reports whether the container of a task has started. One that was shut down may have waited for its volumes
// until then.
func hasRun(t *api.Task) bool {
	state := t.GetStatus().GetState()
	return state == api.TaskState_RUNNING || state == api.TaskState_COMPLETE ||
		state == api.TaskState_FAILED && t.GetStatus().GetContainer().GetExitCode() > 0
}

func created(a, b *api.Task) int {
	return a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime())
}

// sources returns the distinct sources of the mounts that match.
func sources(spec *api.TaskSpec, match func(*api.Mount) bool) []string {
	var list []string
	for _, m := range spec.GetContainer().GetMounts() {
		if match(m) && !slices.Contains(list, m.GetSource()) {
			list = append(list, m.GetSource())
		}
	}
	return list
}

func localSources(spec *api.TaskSpec) []string { return sources(spec, volumespec.IsLocalVolume) }

// Awaiting returns the places that have joined a series since its last good backup of files.
func (s Slot) Awaiting() []string {
	good := s.Status.GetGood()
	if len(good.GetVolumes())+len(good.GetDirectories()) == 0 {
		return nil
	}
	return slices.DeleteFunc(s.Names(), func(name string) bool {
		isLeftOut := func(r *skepv1.PlaceReport) bool {
			return r.GetName() == name && r.GetOmission() != skepv1.PlaceReport_NONE
		}
		return Contains(good, name) || slices.ContainsFunc(s.Status.GetLast().GetPlaces(), isLeftOut)
	})
}

// Restorable returns those of a backup's volumes that a restore in place replaces: the ones that the slot's service
// mounts, or all if there is no such service. named is what the user asked for.
func Restorable(s *store.Snapshot, slot *skepv1.Slot, b *skepv1.VolumeBackup, named string) ([]string, error) {
	service := volumes.Service(s, slot)
	if service == nil {
		return b.GetVolumes(), nil
	}
	var used, unused []string
	mounted := mountedNames(s, service, slot)
	for _, name := range b.GetVolumes() {
		if slices.Contains(mounted, name) {
			used = append(used, name)
		} else {
			unused = append(unused, name)
		}
	}
	renamed := len(unused) > 0 && len(mounted) > len(used)
	if len(used) > 0 && (!renamed || slices.Contains(used, named)) {
		return used, nil
	}
	return nil, model.Errorf(model.Precondition, "backup %.8s of %s has volume %s, which service %s does not mount: mount it again and "+
		"repeat the restore, name a volume that is in both, or restore into a new volume with --as",
		b.GetSnapshot(), volumes.SlotName(slot), strings.Join(unused, ", "), slot.GetService())
}

// mountedNames returns the names of the volumes on a node's disk that a slot mounts.
func mountedNames(s *store.Snapshot, service *api.Service, slot *skepv1.Slot) []string {
	spec, current := service.GetSpec(), volumes.Find(s, slot.GetService(), slot.GetSlot()).GetCurrent()
	task := &api.Task{Spec: spec.GetTask(), ServiceAnnotations: spec.GetAnnotations(), Slot: slot.GetSlot(), ServiceId: service.GetId()}
	node := volumes.TemplateNode(s.Node(current.GetNodeId()))
	node.ID, node.Hostname = current.GetNodeId(), cmp.Or(node.Hostname, current.GetHostname()) // it may have left the swarm
	expanded, err := lifecycle.Expand(task, node)
	if err != nil {
		return nil // no node would start such a task
	}
	return sources(&api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: expanded}}, volumespec.IsNodeVolume)
}
