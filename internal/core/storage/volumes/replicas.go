package volumes

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides about the volumes to which several replicas write, if no label does.

// SharedByDefault returns the volumes to which a deployment gives volumespec.CopiesAuto, because the replicas of a service
// share them, as they do under Compose. old is nil for a new service. hasCopies reports whether a volume has separate
// copies already, which stay as they are.
func SharedByDefault(old, spec *api.ServiceSpec, hasCopies func(volume string) bool) (names []string) {
	if spec.GetReplicated() == nil || volumespec.OptsOutOfStay(spec.GetAnnotations()) || isSpread(spec) {
		return nil
	}
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if !volumespec.IsLocalVolume(m) || !replicasWouldMeet(m) {
			continue
		}
		was := writerOfSame(m, old.GetTask())
		wasShared := volumespec.CopiesOf(was) == volumespec.CopiesShared
		isPerNode := mount{name: recordName(standIn(&api.Service{Spec: spec}, 1), m.GetSource())}.perNode()
		switch {
		case volumespec.CopiesOf(m) == volumespec.CopiesSeparate, isPerNode:
			return nil // sharing another volume would bring the replicas together on this one
		case wasShared && (several(spec) || volumespec.WrittenCopies(was) == ""): // scaling down restarts no task
			names = append(names, m.GetSource())
		case !several(spec):
		case was != nil && several(old), volumespec.Stays(spec.GetAnnotations()), hasCopies(m.GetSource()):
			return nil
		default:
			names = append(names, m.GetSource())
		}
	}
	return names
}

// isSpread reports whether a spec asks for replicas on different nodes.
func isSpread(spec *api.ServiceSpec) bool {
	placement := spec.GetTask().GetPlacement()
	takesHostPort := slices.ContainsFunc(spec.GetEndpoint().GetPorts(), func(p *api.PortConfig) bool {
		return p.GetPublishMode() == api.PortConfig_HOST && p.GetPublishedPort() != 0
	})
	return placement.GetMaxReplicas() > 0 || len(placement.GetPreferences()) > 0 || takesHostPort
}

// SeveralWriters describes each volume to which one replica has written, and to which several of a service would, although
// no label says how. old is nil for a new service, which may take over the volume of a removed one.
func SeveralWriters(s *store.Snapshot, old, spec *api.ServiceSpec) (texts []string) {
	if spec.GetReplicated() == nil || !several(spec) {
		return nil
	}
	rs, name := open(s), spec.GetAnnotations().GetName()
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		was := writerOfSame(m, old.GetTask())
		hadSeveral := was != nil && (several(old) || volumespec.CopiesOf(was) == volumespec.CopiesShared)
		if !volumespec.IsLocalVolume(m) || hadSeveral || volumespec.WrittenCopies(m) != "" || !rs.hasOneWriter(m.GetSource(), name) {
			continue
		}
		effect := "each node would get a separate copy"
		if volumespec.IsSharedVolume(m) {
			effect = "they would all write to the same files"
		}
		texts = append(texts, fmt.Sprintf("service %s goes from one replica with volume %s to several, and %s. That breaks a database. "+
			"If they are meant to share their files, as with uploads, give the volume the label %s; for a copy on each node, %s",
			name, m.GetSource(), effect, SharedLabel, SeparateLabel))
	}
	return texts
}

// hasOneWriter reports whether a service and the removed ones have written to a volume, each with only one slot.
func (rs *recordSet) hasOneWriter(volume, service string) bool {
	slots := map[string]int{}
	for _, u := range rs.get(volume).GetUsers() {
		isOwnData := u.GetService() == service || Service(rs.s, u) == nil
		if isOwnData && hasWritten(u) && u.GetSlot() != 0 {
			slots[u.GetService()]++
		}
	}
	return len(slots) > 0 && slices.Max(slices.Collect(maps.Values(slots))) == 1
}

// BeginsSharing reports whether a deployment would let replicas share a new volume, although no user has asked for that.
// old is nil for a new service.
func BeginsSharing(s *store.Snapshot, old *api.ServiceSpec, m *api.Mount) bool {
	isByDefault := volumespec.IsSharedVolume(m) && volumespec.WrittenCopies(m) == ""
	return isByDefault && writerOfSame(m, old.GetTask()) == nil && !MayHaveData(s, m.GetSource())
}
