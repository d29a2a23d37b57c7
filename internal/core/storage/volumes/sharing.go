package volumes

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// This file checks, before a service is written, whether its tasks will see the same data as others.

// The labels that say how tasks use a volume, as messages name them.
const (
	SharedLabel   = volumespec.CopiesLabel + "=" + volumespec.CopiesShared
	SeparateLabel = volumespec.CopiesLabel + "=" + volumespec.CopiesSeparate
)

// SharesAll reports whether a service, which may be nil, has shared volumes and writes to no other local one. Any of its
// slots then stands for all.
func SharesAll(spec *api.ServiceSpec) bool {
	isOwn := func(m *api.Mount) bool { return volumespec.IsLocalVolume(m) && !volumespec.IsSharedVolume(m) }
	return volumespec.HasSharedVolume(spec.GetTask()) && !slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), isOwn)
}

// CopiesFault returns why a service cannot use a volume as its volumespec.CopiesLabel says, or "".
func CopiesFault(spec *api.ServiceSpec) string {
	mounts := spec.GetTask().GetContainer().GetMounts()
	for _, m := range mounts {
		if why := sharingFault(spec, m); why != "" {
			return fmt.Sprintf("the volume at %s has the label %s, but %s", m.GetTarget(), SharedLabel, why)
		}
	}
	shared := first(mounts, volumespec.IsSharedVolume)
	own := first(mounts, func(m *api.Mount) bool { return volumespec.IsLocalVolume(m) && replicasWouldMeet(m) })
	if shared == nil || own == nil || !several(spec) {
		return ""
	}
	return fmt.Sprintf("its replicas run on one node to share volume %s, so they would all write to volume %s too: "+
		"give that the label %s, or name it %[2]s-{{.Task.Slot}} for one volume per replica", shared.GetSource(), own.GetSource(), SharedLabel)
}

func sharingFault(spec *api.ServiceSpec, m *api.Mount) string {
	if volumespec.CopiesOf(m) != volumespec.CopiesShared {
		return ""
	}
	name := recordName(standIn(&api.Service{Spec: spec}, 1), m.GetSource())
	isPerTask := !volumespec.PersistsWrites(&api.Mount{Type: m.GetType(), Source: m.GetSource()})
	switch named := (mount{name: name, source: m.GetSource()}); {
	case isPerTask || named.perSlot() || named.perNode():
		return "its name is not the same for all tasks: name it without a template, or remove the label"
	case !volumespec.IsNodeVolume(m): // its driver shares it
		return ""
	case global(spec):
		return "a global service has a copy on each node: make the service replicated, or mount another volume"
	case volumespec.OptsOutOfStay(spec.GetAnnotations()):
		return "the label " + volumespec.StayLabel + "=false would let a task start on another copy: remove that from the service"
	default:
		return ""
	}
}

// addsReplicas reports whether a spec gives a volume more replicas than the old one, which is nil for a new service.
func addsReplicas(old, spec *api.ServiceSpec, m mount) bool {
	wasSame := slices.ContainsFunc(old.GetTask().GetContainer().GetMounts(), func(o *api.Mount) bool {
		return o.GetSource() == m.source && o.GetReadonly() == m.readOnly && volumespec.CopiesOf(o) == m.copies
	})
	grows := !several(old) || model.Replicas(spec) > model.Replicas(old)
	return spec.GetReplicated() != nil && several(spec) && (grows || !wasSame)
}

// commonMounts returns the volumes of a spec that have the same name for all its replicas.
func commonMounts(t *api.Task) []mount {
	return slices.DeleteFunc(mountsOf(t), func(m mount) bool { return m.perSlot() || m.perNode() })
}

// separationWarnings is SharingWarnings with the advice for volumes that a user can label.
func separationWarnings(s *store.Snapshot, old, spec *api.ServiceSpec) (list []string) {
	if !Tracked(spec) {
		return nil
	}
	rs, name := open(s), spec.GetAnnotations().GetName()
	for _, m := range commonMounts(standIn(&api.Service{Spec: spec}, firstSlot(s, spec))) {
		replicasSplit := addsReplicas(old, spec, m) && replicasSeparate(spec, m)
		if m.copies == volumespec.CopiesSeparate || old != nil && !replicasSplit {
			continue
		}
		writer, recorded := writerAmong(s, s.Services(), name, m.name), slices.ContainsFunc(rs.get(m.name).GetUsers(), writes)
		isFirstUse := old == nil && writer != nil && !recorded
		if isFirstUse && nodesFor(rs.s, spec, writer) == 0 {
			list = append(list, fmt.Sprintf("service %s does not see what service %s writes to volume %s, because no node meets the "+
				"constraints of both. If that is intended, give the volume the label %s",
				name, writer.GetAnnotations().GetName(), m.name, SeparateLabel))
		}
		switch {
		case !replicasSplit:
		case !m.readOnly:
			list = append(list, writingReplicasWarning(name, m.name, nodesFor(rs.s, spec)))
		case (writer != nil || recorded) && nodesFor(rs.s, spec) > 1:
			list = append(list, fmt.Sprintf("service %s has several replicas that read volume %s: those on other nodes than its data get an "+
				"empty one. To run them all there, give the volume the label %s", name, m.name, SharedLabel))
		}
	}
	return list
}

// writingReplicasWarning warns of replicas that write to a volume without volumespec.CopiesLabel, and may run on some
// nodes.
func writingReplicasWarning(service, volume string, nodes int) string {
	effect := "each node gets a separate copy, and the replicas on one node write to the same"
	if nodes == 1 {
		effect = "they run on one node, and all write to it"
	}
	return fmt.Sprintf("service %s has several replicas with volume %s: %s. If they must all see the same files, as with uploads, give the "+
		"volume the label %s; if each node's copy is meant to be separate, %s. For one volume per replica, as with a database, "+
		"name it %[2]s-{{.Task.Slot}}", service, volume, effect, SharedLabel, SeparateLabel)
}

// ReplicasNote says that the replicas which a spec adds all run on one node because of a volume, or returns "". old is nil
// for a new service.
func ReplicasNote(s *store.Snapshot, old, spec *api.ServiceSpec) string {
	if !Tracked(spec) {
		return ""
	}
	t := standIn(&api.Service{Spec: spec}, firstSlot(s, spec))
	q := open(s).query(spec, t)
	for _, m := range commonMounts(t) {
		if !addsReplicas(old, spec, m) || !q.keepsReplicasTogether(m) || nodesFor(q.s, spec) < 2 {
			continue
		}
		node := "one node"
		if home := homeOf(q.get(m.name)); home != nil && len(q.copiesToUnite(q.get(m.name))) == 1 {
			node = "node " + home.GetHostname()
		}
		return fmt.Sprintf("its replicas share volume %s, so they run on %s and are down while that is", m.name, node)
	}
	return ""
}

// nodesFor counts the nodes that meet the constraints of some services.
func nodesFor(s *store.Snapshot, specs ...*api.ServiceSpec) (count int) {
	var all []constraint.Constraint
	for _, spec := range specs {
		constraints, _ := teams.Constraints(s, spec) // they are valid
		all = append(all, constraints...)
	}
	for n := range s.Nodes() {
		if constraint.MatchAll(all, n) {
			count++
		}
	}
	return count
}
