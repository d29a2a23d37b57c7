package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// isProblem reports whether a finding is about services that mount the same volume, and do not share its data or must not.
func isProblem(f volumes.Finding) bool {
	return slices.Contains([]volumes.FindingKind{volumes.Split, volumes.KeptApart, volumes.ReplicatedAndUsed, volumes.Duplicate}, f.Kind)
}

// findingProblems reports the findings for which isProblem holds, except for a shared volume whose service one of waits
// asks to choose a copy.
func findingProblems(e *evaluation, waits []*skepv1.Problem) (list []*skepv1.Problem) {
	for _, f := range e.volumes.Findings {
		isAsked := f.Shared && slices.ContainsFunc(waits, func(p *skepv1.Problem) bool {
			return p.GetCode() == undecided && p.GetNames()[0] == f.Slot.GetService()
		})
		if isProblem(f) && !isAsked {
			p := findingProblem(e.State, f)
			p.Severity, list = Impaired, append(list, p)
		}
	}
	return list
}

// volumeFindingNotes notes the data that is apart from its users in a way that may be intended.
func volumeFindingNotes(e *evaluation) (list []*skepv1.Problem) {
	for _, f := range e.volumes.Findings {
		if !isProblem(f) {
			list = append(list, findingProblem(e.State, f))
		}
	}
	return append(list, disposableNotes(e)...)
}

// findingProblem describes a finding, without a severity.
func findingProblem(s *store.Snapshot, f volumes.Finding) *skepv1.Problem {
	slot, other := volumes.SlotName(f.Slot), "a service outside your scope"
	if f.Other != nil {
		other = volumes.SlotName(f.Other)
	}
	p := &skepv1.Problem{Kind: OfServices, Names: []string{f.Slot.GetService()}, Command: "skep volume ls " + f.Slot.GetService()}
	own := fmt.Sprintf("%s has its own copy of volume %s on node %s", slot, f.Volume, f.Node)
	assign := "if that host joins again, assign the replica to it"
	if s.Node(f.OtherNodeID) != nil {
		assign = volumes.AssignAdvice(s, f.Slot, f.OtherNodeID) + volumes.AssignRemark(s, f.Slot, f.Volume)
	}
	ifIntended := "run `skep volume dismiss " + f.Slot.GetService() + "`"
	switch f.Kind {
	case volumes.Split:
		p.Code, p.Text = "volume-split", fmt.Sprintf("%s, and does not see the data of %s on node %s: "+
			"to switch to that and leave its own copy unused, %s", own, other, f.OtherNode, assign)
	case volumes.KeptApart:
		p.Code, p.Text = "volume-split", fmt.Sprintf("%s, as its constraints exclude node %s, where %s has its data: "+
			"to switch to that and leave its own copy unused, %s", own, f.OtherNode, other, assign)
		ifIntended = "give the volume the label " + volumes.SeparateLabel + ", or " + ifIntended
	case volumes.Replicated, volumes.ReplicatedAndUsed:
		p.Code, p.Text = "volume-split", fmt.Sprintf("%s, and does not see the data of %s on node %s: to run all replicas on one copy, "+
			"give the volume the label %s", own, other, f.OtherNode, volumes.SharedLabel)
		ifIntended = "give it the label " + volumes.SeparateLabel + ", or " + ifIntended
		if f.Kind == volumes.Replicated {
			p.Code = "volume-separate"
		}
	case volumes.Unused:
		p.Code, p.Text = "volume-unused", fmt.Sprintf("%s uses volume %s on node %s, and node %s has another copy: "+
			"if that has the right data, %s", slot, f.Volume, f.Node, f.OtherNode, assign)
	case volumes.Duplicate:
		p.Code, p.Text = "volume-two-writers", fmt.Sprintf("%s runs the same program as %s on volume %s on node %s, which corrupts a "+
			"database: if a service was renamed, remove the old one with `skep rm --service NAME`", slot, other, f.Volume, f.Node)
	case volumes.Unmounted:
		p.Code, p.Text = "volume-unused", fmt.Sprintf("%s no longer mounts volume %s, whose data is on node %s: mount it again",
			slot, f.Volume, f.Node)
		if volumes.CheckRemoval(s, f.Volume) == nil {
			p.Text += ", or delete it with `skep volume rm " + f.Volume + "`"
		}
	}
	p.Text += ". If this is intended, " + ifIntended
	return p
}

// protectionNotes names the services that an upgraded swarm would start without their data, until an admin has decided.
func protectionNotes(e *evaluation) []*skepv1.Problem {
	if !e.State.Allows(feature.LevelVolumes) || volumes.Settings(e.State).GetChosen() {
		return nil
	}
	names := volumes.ProtectableServices(e.State)
	if len(names) == 0 {
		return nil
	}
	const command = "skep volume protect on"
	return []*skepv1.Problem{{
		Code: "volumes-unprotected", Kind: OfServices, Names: names, Command: command,
		Text: subject("service", names) + " would start elsewhere on an empty volume after a minute's outage. " +
			"To wait for the data by default, as new swarms do, run `" + command + "`; `skep volume protect off` keeps it as it is",
	}}
}
