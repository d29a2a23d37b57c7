package deploy

import (
	"cmp"
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
)

// This file has the label with which a deployment gives its services Skep's defaults in place of Docker's.

// markDefaults gives a service that label.
func markDefaults(ready *readyService) {
	asksStopFirst := stopsFirst(ready.spec.UpdateConfig) || stopsFirst(ready.spec.RollbackConfig)
	labels := map[string]string{}
	maps.Copy(labels, ready.spec.Labels)
	labels[workload.DefaultsLabel] = releasedefaults.Label(asksStopFirst)
	ready.spec.Labels = labels
}

// Unmarked returns a stored spec as its files had it: without that label and the names of implicit volumes, and with an
// order only if they asked for one.
func Unmarked(spec swarm.ServiceSpec) swarm.ServiceSpec {
	a := &api.Annotations{Labels: spec.Labels}
	if !workload.HasDefaults(a) {
		return spec
	}
	spec = unnameImplicit(spec)
	spec.Labels = maps.Clone(spec.Labels)
	delete(spec.Labels, workload.DefaultsLabel)
	delete(spec.Labels, volumespec.KeptFilesLabel)
	withOrder := func(c *swarm.UpdateConfig, order swarm.UpdateOrder) *swarm.UpdateConfig {
		edited := *cmp.Or(c, &swarm.UpdateConfig{Parallelism: 1})
		edited.Order = order
		return &edited
	}
	if !workload.LeavesOrderOpen(a) {
		if !stopsFirst(spec.UpdateConfig) && !stopsFirst(spec.RollbackConfig) { // adding only the order has not updated the service
			spec.RollbackConfig = withOrder(spec.RollbackConfig, swarm.UpdateOrderStopFirst)
		}
		return spec
	}
	for _, c := range []**swarm.UpdateConfig{&spec.UpdateConfig, &spec.RollbackConfig} {
		if stopsFirst(*c) {
			*c = withOrder(*c, "")
		}
	}
	return spec
}

func stopsFirst(c *swarm.UpdateConfig) bool { return c != nil && c.Order == swarm.UpdateOrderStopFirst }
