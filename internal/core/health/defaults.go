package health

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
)

// defaultsNotes offers the defaults of new swarms to an upgraded one, until an admin has chosen.
func defaultsNotes(e *evaluation) []*skepv1.Problem {
	if _, chosen := releasedefaults.Of(e.State); chosen || e.State.Scoped() || !e.State.Allows(feature.LevelRecovery) {
		return nil
	}
	const command = releasedefaults.Command
	return []*skepv1.Problem{{
		Code: problemcode.DefaultsAvailable, Kind: OfSwarm, Command: command,
		Text: "this swarm lacks the defaults of " + releasedefaults.Newest + ", such as releases without an outage. `" + command +
			"` shows and adopts them, and lists earlier opt-ins; `" + command + " --release " + releasedefaults.Base + " --yes` keeps it as it is",
	}}
}
