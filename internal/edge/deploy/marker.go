package deploy

import (
	"context"
	"fmt"
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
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
	stopsFirst := func(c *swarm.UpdateConfig) bool { return c != nil && c.Order == swarm.UpdateOrderStopFirst }
	labels := map[string]string{}
	maps.Copy(labels, ready.spec.Labels)
	delete(labels, workload.DefaultsLabel) // files may have copied it from a service
	if value := releasedefaults.Label(release, stopsFirst(ready.spec.UpdateConfig) || stopsFirst(ready.spec.RollbackConfig)); value != "" {
		labels[workload.DefaultsLabel] = value
	}
	ready.spec.Labels = labels
	return nil
}

// refreshDefaults sets that label on a service that is otherwise unchanged.
func (p *Deployment) refreshDefaults(ctx context.Context, have swarm.Service, ready *readyService) error {
	value := ready.spec.Labels[workload.DefaultsLabel]
	if value == have.Spec.Labels[workload.DefaultsLabel] {
		return nil
	}
	if _, err := p.skep.RefreshService(ctx, have.ID, skepclient.RefreshRequest{Defaults: &value}); err != nil {
		return fmt.Errorf("set the defaults of service %s: %w", have.Spec.Name, err)
	}
	return nil
}
