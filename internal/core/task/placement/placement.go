// Package placement sets up the scheduler for a snapshot, so that plans, transfers and remedies can ask where a task
// would run. It is pure, and the caller owns the result.
package placement

import (
	"iter"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// Scheduler returns the scheduler's state for a snapshot, with the given tasks.
func Scheduler(s *store.Snapshot, tasks iter.Seq[*api.Task]) *sched.State {
	state := sched.New(s.Nodes(), tasks)
	state.Volumes(volumes.Locator(s), false)
	state.Reserve(transfers.Reservations(s, ""))
	state.SetAffinity(affinity.Of(s))
	state.SetClusterVolumes(clustervol.All(s))
	state.SetRules(admissionrules.Of(s))
	state.Harden(s.Defaults())
	state.KeepImages(imagecopies.Digests(s))
	state.Close(s.ClosedNetworks(), netpolicy.RulesIn(s))
	state.Trust(func(service, image string) string { return signatures.Refuses(s, service, image) }, false)
	return state
}
