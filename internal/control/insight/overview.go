package insight

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/accounts"
	"github.com/skep-dev/skep/internal/control/features/signatures"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/upgrade"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
)

// adminProblems returns the problems that this package finds in addition to core/status/health, for the user that ctx
// names.
func adminProblems(ctx context.Context, s *store.Snapshot) []*skepv1.Problem {
	return slices.Concat(signatures.Problems(s, s.Services()), accounts.Problems(ctx, s))
}

// Overview summarizes one snapshot for the user that ctx names. Observed may be nil.
func Overview(ctx context.Context, s *store.Snapshot, membership ops.Membership, observed *skepv1.Observations) *skepv1.OverviewResponse {
	resp := health.Evaluate(health.Input{
		State: s, Members: membership.Members(), Voters: membership.Voters(), Observed: observed, Extra: adminProblems(ctx, s),
		RevealsAdvice: stackvariables.SeesAdvice(ctx, s),
	}, nowOf(observed))
	resp.Level = upgrade.Overview(s)
	return resp
}

// Problems returns the problems in a snapshot for notifications: with the names of all affected objects, and without
// the output of containers.
func (i *Server) Problems(ctx context.Context, s *store.Snapshot) []*skepv1.Problem {
	observed := i.Observations()
	return health.Evaluate(health.Input{
		State: s, Members: i.members.Members(), Voters: i.members.Voters(), Observed: observed, Extra: adminProblems(ctx, s),
		AllNames: true, OmitOutput: true, OmitNotes: true,
	}, nowOf(observed)).GetDetails()
}

// nowOf returns the time by the leader's clock, which stamps the records, if it is known.
func nowOf(observed *skepv1.Observations) time.Time {
	if observed.GetNow() == nil {
		return time.Now()
	}
	return observed.GetNow().AsTime()
}
