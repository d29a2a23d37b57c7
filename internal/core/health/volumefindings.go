package health

import (
	"fmt"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// splitProblems reports the services that mount the same volume and do not share its data.
func splitProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, f := range e.findings {
		if f.Kind == volumes.Split {
			p := findingProblem(f)
			p.Severity, list = Impaired, append(list, p)
		}
	}
	return list
}

// volumeFindingNotes notes the data that is apart from its users in a way that may be intended.
func volumeFindingNotes(e *evaluation) (list []*skepv1.Problem) {
	for _, f := range e.findings {
		if f.Kind != volumes.Split {
			list = append(list, findingProblem(f))
		}
	}
	if more := len(list) - maxGroups; more > 0 {
		list = append(list[:maxGroups], &skepv1.Problem{
			Code: "volume-unused", Kind: OfServices, Text: fmt.Sprintf("%d more notes about volumes: `skep explain SERVICE` shows them", more),
		})
	}
	return list
}

// findingProblem describes a finding, without a severity.
func findingProblem(f volumes.Finding) *skepv1.Problem {
	slot, other := volumes.SlotName(f.Slot), "a service outside your scope"
	if f.Other != nil {
		other = volumes.SlotName(f.Other)
	}
	p := &skepv1.Problem{Kind: OfServices, Names: []string{f.Slot.GetService()}, Command: "skep volume ls " + f.Slot.GetService()}
	switch f.Kind {
	case volumes.Split:
		p.Code, p.Text = "volume-split", fmt.Sprintf("%s has its own copy of volume %s on node %s, and does not see the data of %s on node %s: "+
			"switch to that with `skep volume assign %[1]s %[5]s`", slot, f.Volume, f.Node, other, f.OtherNode)
	case volumes.KeptApart:
		p.Code, p.Text = "volume-separate", fmt.Sprintf("%s has its own copy of volume %s on node %s, as its constraints exclude node %s, "+
			"where %s has its data: to share that, change them and run `skep volume assign %[1]s %[4]s`", slot, f.Volume, f.Node, f.OtherNode, other)
	case volumes.Replicated:
		p.Code, p.Text = "volume-separate", fmt.Sprintf("%s has its own copy of volume %s on node %s, and does not see the data "+
			"of %s on node %s: replicas share a local volume only on one node, so use one replica or shared storage",
			slot, f.Volume, f.Node, other, f.OtherNode)
	case volumes.Unused:
		p.Code, p.Text = "volume-unused", fmt.Sprintf("%s uses volume %s on node %s, and node %s has another copy: "+
			"if that has the right data, switch to it with `skep volume assign %[1]s %[4]s`", slot, f.Volume, f.Node, f.OtherNode)
	case volumes.Unmounted:
		p.Code, p.Text = "volume-unused", fmt.Sprintf("%s no longer mounts volume %s, whose data is on node %s: "+
			"mount it again, or delete it there", slot, f.Volume, f.Node)
	}
	p.Text += ". If this is intended, run `skep volume dismiss " + f.Slot.GetService() + "`"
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
		Code: "volumes-unprotected", Kind: OfServices, Names: names[:min(len(names), MaxNamed)], Command: command,
		Text: subject("service", names) + " would start elsewhere on an empty volume after a minute's outage. " +
			"To wait for the data by default, as new swarms do, run `" + command + "`; `skep volume protect off` keeps it as it is",
	}}
}
