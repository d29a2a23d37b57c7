package ops

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/limits"
	"github.com/skep-dev/skep/core/store"
)

// checkPolicies decides about a write by what it changes: it runs inside the write, on the leader, after
// everything else. So two writes at once cannot pass a limit together, and no way leads round it.
// wire.PersonOf(ctx) says who asks.
func checkPolicies(ctx context.Context, tx *store.Tx) error {
	for _, e := range tx.Events() {
		if err := checkLabels(ctx, e); err != nil {
			return err
		}
		if err := checkNetPolicy(tx.Snapshot(), e); err != nil {
			return err
		}
		service, ok := e.New.(*api.Service)
		if !ok {
			continue
		}
		old, _ := e.Old.(*api.Service)
		if err := checkReservedPorts(tx.Snapshot(), old, service); err != nil {
			return err
		}
		if err := checkBoundPorts(ctx, tx.Snapshot(), old, service); err != nil {
			return err
		}
		if err := CheckPrivileges(ctx, tx.Snapshot(), old.GetSpec(), service.GetSpec()); err != nil {
			return err
		}
		if err := checkTrust(tx.Snapshot(), old.GetSpec(), service.GetSpec()); err != nil {
			return err
		}
		if err := checkNoDefault(ctx, tx.Snapshot(), old.GetSpec(), service.GetSpec()); err != nil {
			return err
		}
	}
	if err := admitServices(tx); err != nil {
		return err
	}
	return limits.Check(tx.Snapshot(), tx.Events())
}
