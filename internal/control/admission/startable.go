package admission

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/startable"
)

// checkStartable refuses new settings with which no node can start a task. Stored ones block neither another change nor
// a rollback.
func checkStartable(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	faults := startFaults(s, service.GetSpec())
	if len(faults) == 0 || restores(ctx) {
		return nil
	}
	stored := startFaults(s, old.GetSpec())
	faults = slices.DeleteFunc(faults, func(text string) bool { return slices.Contains(stored, text) })
	if len(faults) == 0 {
		return nil
	}
	return model.Invalidf("service %s: %s", model.NameOf(service), strings.Join(faults, "; "))
}

// startFaults describes the impossible settings of a spec, which may be nil.
func startFaults(s *store.Snapshot, spec *api.ServiceSpec) (texts []string) {
	onHostNetwork := slices.ContainsFunc(spec.GetTask().GetNetworks(), func(a *api.NetworkAttachmentConfig) bool {
		return s.Network(a.GetTarget()).GetSpec().GetAnnotations().GetName() == "host"
	})
	for _, err := range startable.Faults(spec.GetAnnotations(), spec.GetTask(), onHostNetwork) {
		texts = append(texts, err.Error())
	}
	return texts
}
