package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// isProblem reports whether a finding is about a service that does not see its data, or that must not share it.
func isProblem(f volumes.Finding) bool {
	return slices.Contains([]volumes.FindingKind{
		volumes.Split, volumes.KeptApart, volumes.ReplicatedAndUsed, volumes.Duplicate, volumes.StartedEmpty,
	}, f.Kind)
}

// findingProblems reports the findings for which isProblem holds, except for a shared volume whose service one of waits
// asks to choose a copy.
func findingProblems(e *evaluation, waits []*skepv1.Problem) (list []*skepv1.Problem) {
	for _, f := range e.volumes.Findings {
		isAsked := f.Shared && slices.ContainsFunc(waits, func(p *skepv1.Problem) bool {
			return p.GetCode() == problemcode.VolumeUndecided && p.GetNames()[0] == f.Slot.GetService()
		})
		if isProblem(f) && !isAsked {
			list = append(list, e.advised(findingProblem(e.State, f))...)
		}
	}
	return list
}

// volumeFindingNotes notes the data that is apart from its users in a way that may be intended.
func volumeFindingNotes(e *evaluation) (list []*skepv1.Problem) {
	for _, f := range e.volumes.Findings {
		if !isProblem(f) {
			list = append(list, e.advised(findingProblem(e.State, f))...)
		}
	}
	return append(list, disposableNotes(e)...)
}

// findingProblem describes a finding. Unless it isProblem, it has no severity.
func findingProblem(s *store.Snapshot, f volumes.Finding) dataProblem {
	code, text := describeFinding(f)
	p := aboutData(code, f.Slot.GetService(), text, func(a remedy.Advisor) []*skepv1.Remedy {
		list := append(findingRemedies(s, a, f), a.DismissService("accept this", f.Slot.GetService()))
		if f.Kind == volumes.Unmounted {
			list = append(list, a.RemoveVolume(f.Volume))
		}
		return list
	})
	if !isProblem(f) {
		p.Severity = 0
	}
	return p
}

func describeFinding(f volumes.Finding) (code, text string) {
	slot, other := volumes.SlotName(f.Slot), "a service outside your scope"
	if f.Other != nil {
		other = volumes.SlotName(f.Other)
	}
	own := fmt.Sprintf("%s has its own copy of volume %s on node %s", slot, f.Volume, f.Node)
	apart := fmt.Sprintf("%s, and does not see the data of %s on node %s", own, other, f.OtherNode)
	switch f.Kind {
	case volumes.KeptApart:
		return problemcode.VolumeSplit, fmt.Sprintf("%s, as its constraints exclude node %s, where %s has its data", own, f.OtherNode, other)
	case volumes.Replicated:
		return problemcode.VolumeSeparate, apart
	case volumes.Unused:
		return problemcode.VolumeUnused, fmt.Sprintf("%s uses volume %s on node %s, and node %s has another copy",
			slot, f.Volume, f.Node, f.OtherNode)
	case volumes.Rejoined:
		return problemcode.VolumeUnused, fmt.Sprintf("%s uses volume %s on node %s. Node %s has rejoined with another copy, "+
			"which may have writes that the one in use lacks", slot, f.Volume, f.Node, f.OtherNode)
	case volumes.Duplicate:
		return problemcode.VolumeTwoWriters, fmt.Sprintf("%s runs the same program as %s on volume %s on node %s, which corrupts a database",
			slot, other, f.Volume, f.Node)
	case volumes.Unmounted:
		return problemcode.VolumeUnused, fmt.Sprintf("%s no longer mounts volume %s, whose data is on node %s", slot, f.Volume, f.Node)
	case volumes.StartedEmpty:
		return problemcode.VolumeStartedEmpty, fmt.Sprintf("%s has started on the new, empty volume %s. It no longer mounts volume %s, "+
			"whose data is on node %s", slot, f.NewVolume, f.Volume, f.Node)
	default:
		return problemcode.VolumeSplit, apart
	}
}

// findingRemedies returns the ways to correct a finding.
func findingRemedies(s *store.Snapshot, a remedy.Advisor, f volumes.Finding) []*skepv1.Remedy {
	toOther := func() *skepv1.Remedy {
		const goal = "switch to that copy"
		if s.Node(f.OtherNodeID) == nil {
			return a.Rejoin(goal, f.OtherNode)
		}
		return a.Assign(goal, f.Slot, f.OtherNodeID)
	}
	separate := func() *skepv1.Remedy {
		return a.Label("keep the copies separate", f.Slot, f.Volume, volumespec.CopiesSeparate)
	}
	switch f.Kind {
	case volumes.KeptApart:
		return []*skepv1.Remedy{toOther(), separate()}
	case volumes.Replicated, volumes.ReplicatedAndUsed:
		return []*skepv1.Remedy{a.Label("run all replicas on one copy", f.Slot, f.Volume, volumespec.CopiesShared), separate()}
	case volumes.Unmounted, volumes.StartedEmpty:
		return []*skepv1.Remedy{a.Remount(f.Slot, f.Volume)}
	case volumes.Duplicate:
		if f.Other == nil {
			return nil
		}
		return []*skepv1.Remedy{a.RemoveService("complete a rename of "+f.Other.GetService()+" to "+f.Slot.GetService(), f.Other)}
	default:
		return []*skepv1.Remedy{toOther()}
	}
}
