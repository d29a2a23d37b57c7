package health

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/imagecopies"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

const autoPruneOn = "skep disk auto-prune on"

// autoPruneNotes offers auto-prune to a swarm that is older than the setting, until an admin has chosen.
func autoPruneNotes(e *evaluation) []*skepv1.Problem {
	if _, chosen := imagecopies.AutoPrune(e.State); chosen || e.State.Scoped() || !e.State.Allows(feature.LevelSafeguards) {
		return nil
	}
	for n := range e.State.Nodes() {
		if feature.LevelOf(n.GetDescription()) >= feature.LevelSafeguards { // older nodes ignore the setting
			return []*skepv1.Problem{{
				Code: problemcode.AutoPruneOff, Kind: OfSwarm, Command: autoPruneOn,
				Text: "pulled images can fill the disks of nodes. To remove those that nothing needs when space is low, as new swarms do, run `" +
					autoPruneOn + "`; `skep disk auto-prune off` keeps it as it is",
			}}
		}
	}
	return nil
}

// autoPruneAdvice returns the end of the problem of a node that is low on space, in a swarm that has auto-prune off.
func (e *evaluation) autoPruneAdvice(l nodespec.Lack) string {
	if l.Name != nodespec.LacksSpace || !e.State.Allows(feature.LevelSafeguards) {
		return ""
	}
	if on, _ := imagecopies.AutoPrune(e.State); on {
		return ""
	}
	return ". With `" + autoPruneOn + "`, nodes remove unneeded pulled images by themselves"
}
