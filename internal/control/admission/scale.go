package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// checkScale refuses a change after which a service cannot be scaled as its label asks.
func checkScale(ctx context.Context, _ *store.Snapshot, old, service *api.Service) error {
	// A conflict that an older version has stored blocks no other change.
	if err := scaleConflict(service.GetSpec()); err != nil && !restores(ctx) && scaleConflict(old.GetSpec()) == nil {
		return model.Invalidf("service %s: %v", model.NameOf(service), err)
	}
	return nil
}

func scaleConflict(spec *api.ServiceSpec) error {
	labels := spec.GetAnnotations().GetLabels()
	if _, labeled := labels[workload.ScaleLabel]; !labeled {
		return nil
	}
	p, valid := autoscale.Of(spec)
	switch {
	case spec.GetReplicated() == nil:
		return model.Invalidf("label %s: only a replicated service can be scaled: remove the label", workload.ScaleLabel)
	case !valid: // checkLabels refuses the value, unless it is stored already
		return nil
	case p.OnDemand() && labels[routes.Label] == "":
		return model.Invalidf("label %s: with a minimum of 0, only a request to the HTTPS router starts the service: "+
			"add the label %s, or raise the minimum", workload.ScaleLabel, routes.Label)
	case p.Requests > 0 && labels[routes.Label] == "":
		return model.Invalidf("label %s: only the HTTPS router counts requests: add the label %s, or scale by cpus",
			workload.ScaleLabel, routes.Label)
	}
	return validateOptions(autoscale.WithReplicas(spec, p.Max))
}
