package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkRules rejects a write that creates or changes a service in violation of the rules.
func checkRules(_ context.Context, tx *store.Tx) error {
	var set *admissionrules.Set // loaded when the first service needs it
	for _, e := range tx.Events() {
		service, ok := e.New.(*api.Service)
		if !ok {
			continue
		}
		if set == nil {
			now := admissionrules.Of(tx.Snapshot())
			set = &now
		}
		old, _ := e.Old.(*api.Service)
		if err := admissionrules.Refusal(service.GetSpec().GetAnnotations().GetName(), set.Check(old.GetSpec(), service.GetSpec())); err != nil {
			return err
		}
	}
	return nil
}
