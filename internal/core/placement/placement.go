// Package placement sets up the scheduler for a snapshot, so that plans, transfers and remedies can ask where a task
// would run. It is pure, and the caller owns the result.
package placement

import (
	"iter"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/affinity"
	"github.com/skep-dev/skep/internal/core/clustervol"
	"github.com/skep-dev/skep/internal/core/imagecopies"
	"github.com/skep-dev/skep/internal/core/policy"
	"github.com/skep-dev/skep/internal/core/reach"
	"github.com/skep-dev/skep/internal/core/sched"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/trust"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// Scheduler returns the scheduler's state for a snapshot, with the given tasks.
func Scheduler(s *store.Snapshot, tasks iter.Seq[*api.Task]) *sched.State {
	state := sched.New(s.Nodes(), tasks)
	state.Volumes(volumes.Locator(s), false)
	state.Reserve(transfers.Reservations(s, ""))
	state.SetAffinity(affinity.Of(s))
	state.SetClusterVolumes(clustervol.All(s))
	state.SetRules(policy.Of(s))
	state.Harden(s.Defaults())
	state.KeepImages(imagecopies.Digests(s))
	state.Close(s.ClosedNetworks(), reach.RulesIn(s))
	state.Trust(func(service, image string) string { return trust.Refuses(s, service, image) }, false)
	return state
}
