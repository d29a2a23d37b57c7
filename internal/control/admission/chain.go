package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// A check accepts or rejects the changes of a transaction.
type check func(ctx context.Context, tx *store.Tx) error

// chain returns the checks in the order in which they run. The first rejection is the error that the user sees.
func chain() []check {
	return []check{
		checkScope,
		checkClaims,
		eachEvent(checkStackLabel),
		eachEvent(checkSecretDriver),
		eachEvent(checkKnownFields),
		eachEvent(checkLabels),
		eachService(checkScale),
		eachService(checkJob),
		eachService(checkMoves),
		eachEvent(checkDrain),
		eachService(checkStorage),
		eachService(checkCopy),
		eachEvent(checkTargetSecrets),
		eachService(checkFollow),
		eachService(checkEgress),
		eachEvent(checkInternet),
		eachService(checkReservedPorts),
		checkRoutes,
		checkRouteSecrets,
		eachService(checkBoundPorts),
		eachService(checkIPv6Ports),
		eachService(checkPrivileges),
		eachService(checkPlugin),
		eachEvent(checkPluginRemoval),
		eachService(checkAPISocket),
		eachEvent(checkInputs),
		eachEvent(checkNetworkPrivileges),
		eachEvent(checkUnclassified),
		eachService(checkTrust),
		eachService(checkNoDefault),
		checkRules,
		eachService(checkStartable),
		checkQuotas,
	}
}

// Check runs the chain on the changes of a transaction. It runs last inside the transaction, on the leader, so
// concurrent writes cannot exceed a quota together. wire.PrincipalOf(ctx) identifies the user.
func Check(ctx context.Context, tx *store.Tx) error {
	for _, check := range chain() {
		if err := check(ctx, tx); err != nil {
			return err
		}
	}
	return nil
}

// eachEvent returns a check that calls one for each change, with the state after all of them.
func eachEvent(one func(ctx context.Context, s *store.Snapshot, e model.Event) error) check {
	return func(ctx context.Context, tx *store.Tx) error {
		for _, e := range tx.Events() {
			if err := one(ctx, tx.Snapshot(), e); err != nil {
				return err
			}
		}
		return nil
	}
}

// eachService returns a check that calls one for each created or updated service. old is nil for a new service.
func eachService(one func(ctx context.Context, s *store.Snapshot, old, service *api.Service) error) check {
	return eachEvent(func(ctx context.Context, s *store.Snapshot, e model.Event) error {
		service, ok := e.New.(*api.Service)
		if !ok {
			return nil
		}
		old, _ := e.Old.(*api.Service)
		return one(ctx, s, old, service)
	})
}

func checkQuotas(_ context.Context, tx *store.Tx) error {
	return quotas.Check(tx.Snapshot(), tx.Events())
}
