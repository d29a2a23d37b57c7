package recovery

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
)

// This file chooses among the generations of a swarm.

// statesOfGeneration returns those of a swarm's states that are of the generation that the request means, by default the
// latest. writes are those of all the states.
func (t *Target) statesOfGeneration(all []backups.Snapshot) (own []backups.Snapshot, writes []*skepv1.BackupWriter, _ error) {
	for _, s := range all {
		writes = append(writes, backups.StateWrite(s))
	}
	latest := slices.MaxFunc(writes, func(a, b *skepv1.BackupWriter) int {
		return backups.Began(a.GetSwarm()).Compare(backups.Began(b.GetSwarm()))
	})
	wanted := t.req.GetGeneration()
	if wanted == "" {
		wanted = backups.GenerationOf(latest.GetSwarm())
	}
	for i, s := range all {
		if backups.GenerationOf(writes[i].GetSwarm()) == wanted {
			own = append(own, s)
		}
	}
	if len(own) == 0 {
		return nil, nil, model.Errorf(model.NotFound, "the target has no state of generation %.64q, but of these:%s", wanted, generations(writes))
	}
	return own, writes, nil
}

// checkOneWriter refuses to choose a generation for the user if another has written beside it.
func (t *Target) checkOneWriter(owner backups.Owner, writes []*skepv1.BackupWriter) error {
	if t.req.GetGeneration() != "" || owner.SecondWriter(writes...) == nil {
		return nil
	}
	return model.Errorf(model.Invalid, "several generations of the swarm have written to the target, as when an old server returns after "+
		"a recovery, and each has its own data: choose one with --generation NAME:%s", generations(writes))
}

// generations returns a line for each generation that has made some writes, the earliest first.
func generations(writes []*skepv1.BackupWriter) string {
	last := map[string]time.Time{}
	for _, w := range writes {
		if at := w.GetTime().AsTime(); at.After(last[w.GetSwarm()]) {
			last[w.GetSwarm()] = at
		}
	}
	var lines strings.Builder
	for _, owner := range slices.Sorted(maps.Keys(last)) {
		origin := "the original swarm"
		if began := backups.Began(owner); !began.IsZero() {
			origin = "recovered or claimed at " + began.Format(time.RFC3339)
		}
		_, _ = fmt.Fprintf(&lines, "\n  %s: %s, last backup at %s", backups.GenerationOf(owner), origin, last[owner].Format(time.RFC3339))
	}
	return lines.String()
}
