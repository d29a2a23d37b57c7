package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
)

// This file passes the defaults of the swarm on to the services of a deployment.

// defaultsRelease returns the release whose defaults the swarm has, or "" if it is too old to say.
func (p *Deployment) defaultsRelease(ctx context.Context) (string, error) {
	return lookup(p, objectKey{kind: "release defaults"}, func() (string, error) {
		report, err := p.skep.ReleaseDefaults(ctx, new(skepv1.GetDefaultsReleaseRequest))
		if err != nil && !NotSupported(err) {
			return "", fmt.Errorf("read the defaults of the swarm: %w", err)
		}
		return report.GetRelease(), nil
	})
}

// markDefaults gives a service the label of the swarm's defaults, if that has any.
func (p *Deployment) markDefaults(ctx context.Context, ready *readyService) error {
	release, err := p.defaultsRelease(ctx)
	if err != nil {
		return err
	}
	labels := map[string]string{}
	maps.Copy(labels, ready.spec.Labels)
	delete(labels, workload.DefaultsLabel) // files may have copied it from a service
	if value := releasedefaults.Label(release, stopsFirst(ready.spec.UpdateConfig) || stopsFirst(ready.spec.RollbackConfig)); value != "" {
		labels[workload.DefaultsLabel] = value
	}
	ready.spec.Labels = labels
	return nil
}

// newDefaults returns the value of that label if an existing service has another one, and otherwise nil.
func newDefaults(have swarm.Service, ready *readyService) *string {
	if value := ready.spec.Labels[workload.DefaultsLabel]; value != have.Spec.Labels[workload.DefaultsLabel] {
		return &value
	}
	return nil
}

// Unmarked returns a stored spec as its files had it: without that label, and with an order only if they asked for one.
func Unmarked(spec swarm.ServiceSpec) swarm.ServiceSpec {
	a := &api.Annotations{Labels: spec.Labels}
	if !workload.HasDefaults(a) {
		return spec
	}
	spec.Labels = maps.Clone(spec.Labels)
	delete(spec.Labels, workload.DefaultsLabel)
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
