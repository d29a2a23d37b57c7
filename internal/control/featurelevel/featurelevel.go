package featurelevel

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Overview returns the swarm's record level and the managers that hold it back.
func Overview(s *store.Snapshot) *skepv1.LevelOverview {
	_, newest, behind := feature.CommonLevel(s.Nodes())
	o := &skepv1.LevelOverview{Level: uint32(s.Level()), Newest: uint32(max(newest, s.Level()))}
	for _, n := range behind {
		o.WaitsFor = append(o.WaitsFor, model.NodeName(n)+" ("+engineVersion(n)+")")
	}
	return o
}

func engineVersion(n *api.Node) string {
	return cmp.Or(n.GetDescription().GetEngine().GetEngineVersion(), "of an unknown version")
}

// TooOld describes the managers that were downgraded to a version that is too old for the swarm.
func TooOld(s *store.Snapshot) []string {
	var list []string
	for n := range s.Nodes() {
		if d := n.GetDescription(); feature.Manages(n) && d.GetEngine() != nil && feature.LevelOf(d) < s.Level() {
			list = append(list, fmt.Sprintf("manager %s runs %s, which is too old for the swarm's records", model.NodeName(n), engineVersion(n)))
		}
	}
	return list
}

// raiseTimeout limits how long a request waits for the leader to raise the record level.
const raiseTimeout = 10 * time.Second

// Await waits for the swarm to reach a level, unless a manager holds it back. The leader raises the level within seconds
// of the swarm's creation or the last manager's upgrade, but a request may arrive sooner.
func Await(ctx context.Context, state replica.State, level feature.Level) {
	ctx, cancel := context.WithTimeout(ctx, raiseTimeout)
	defer cancel()
	for at := state.Follow(); !at.Snapshot().Allows(level); {
		if _, _, behind := feature.CommonLevel(at.Snapshot().Nodes()); len(behind) > 0 {
			return
		}
		if _, _, err := at.Next(ctx); err != nil {
			return
		}
	}
}

// Require returns an error, naming the outdated managers, if the swarm has not reached a level.
func Require(s *store.Snapshot, level feature.Level, what string) error {
	if s.Allows(level) {
		return nil
	}
	why := "the leader is about to record that all managers support them: try again"
	if behind := Overview(s).GetWaitsFor(); len(behind) > 0 {
		why = fmt.Sprintf("upgrade %s to Skep %s first", strings.Join(behind, ", "), feature.SinceVersion(level))
	}
	return model.Errorf(model.Precondition, "not all managers of the swarm know %s: %s", what, why)
}
