package deploy

import (
	"context"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/affinity"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// readyService is a service ready to be submitted to the swarm.
type readyService struct {
	spec swarm.ServiceSpec
	// auth are the credentials for its image, for the API; "" for none.
	auth string
	// before is the existing service, or nil.
	before *swarm.Service
	// replaces is the digest of its spec, or "".
	replaces string
	// unresolved is set if the registry did not respond, so the service keeps its current image.
	unresolved bool
	// unchanged is set if the plan found that before has this spec, and skipped if the deployment then left it alone.
	unchanged, skipped bool
	// restarts is set if it is unchanged, but needs a new rollout, as with `skep restart`.
	restarts bool
	// reason says why the update replaces its tasks, according to the plan; "" if it replaces none.
	reason string
	// rollout is the ID of the rollout to wait for, and began is set if the deployment began it. If the ID is unknown, version
	// selects the rollout: it is that of the service before the update, or zero for the current one.
	rollout, version uint64
	began            bool
}

// prepare inspects the existing services and resolves image digests.
func (p *Deployment) prepare(ctx context.Context) error {
	if err := p.externals(ctx); err != nil {
		return err
	}
	p.warnOfPartners()
	p.ready = make(map[string]*readyService, len(p.stack.Services))
	var unknown []error
	for _, s := range p.stack.Services {
		one := &readyService{spec: s.Spec}
		p.ready[s.Key] = one
		var err error
		if one.auth, err = p.credentials(s.Spec); err != nil {
			return err
		}
		have, err := p.existingService(ctx, s.Spec.Name)
		switch {
		case errdefs.IsNotFound(err):
		case err != nil:
			return fmt.Errorf("find service %s: %w", s.Spec.Name, err)
		case have.Spec.Labels[stackname.Label] != p.stack.Name:
			return fmt.Errorf("service %s already exists and does not belong to the stack %s: choose another --name, or remove the service",
				s.Spec.Name, p.stack.Name)
		default:
			one.before, one.replaces = &have, digestOf(have.Spec)
			// The label alone must not change a service that an earlier version or Docker's client deployed.
			if p.runsOnce(s) && have.Spec.Labels[workload.RunOnceLabel] != "" {
				one.spec = markRunOnce(one.spec)
			}
		}
		markDefaults(one)
		p.addAlias(s, one)
		if err := p.addHostname(ctx, one); err != nil {
			return err
		}
		p.keepAliases(ctx, s, one)
		p.keepAdoption(s, one)
		if err := p.keepHost(ctx, s.Key, one); err != nil {
			return err
		}
		unknown = append(unknown, p.pinAdopted(ctx, one))
	}
	return p.explainImages(unknown)
}

// warnOfPartners warns of affinity labels that name a service that is not in the files.
func (p *Deployment) warnOfPartners() {
	defined := map[string]bool{}
	for _, s := range p.stack.Services {
		defined[strings.ToLower(s.Spec.Name)] = true
	}
	for _, s := range p.stack.Services {
		spec := &api.ServiceSpec{Annotations: &api.Annotations{Name: s.Spec.Name, Labels: s.Spec.Labels}}
		for _, text := range affinity.Missing(spec, func(name string) bool { return defined[name] }) {
			p.warn(warning.Label, fmt.Sprintf("services.%s.deploy.labels: %s in these files", s.Key, text))
		}
	}
}

// specOf returns the spec that the deployment writes for a service.
func (p *Deployment) specOf(s compose.Service) swarm.ServiceSpec {
	if p.runsOnce(s) {
		return markRunOnce(p.ready[s.Key].spec)
	}
	return p.ready[s.Key].spec
}

// service creates or updates one service and returns its id.
func (p *Deployment) service(ctx context.Context, s compose.Service) (string, error) {
	ready, spec := p.ready[s.Key], p.specOf(s)
	var id string
	var warnings []string
	done := "updated"
	err := RetryConflict(ctx, func() error {
		have, err := p.docker.ServiceInspect(ctx, s.Spec.Name, client.ServiceInspectOptions{})
		switch {
		case err != nil && !errdefs.IsNotFound(err):
			return fmt.Errorf("find service %s: %w", s.Spec.Name, err)
		case p.planned != "" && (err == nil) != (ready.replaces != ""):
			return fmt.Errorf("service %s was created or removed during the deployment: run `skep deploy --plan` again", s.Spec.Name)
		case err != nil:
			made, err := p.docker.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec, EncodedRegistryAuth: ready.auth})
			if err != nil {
				return fmt.Errorf("create service %s: %w", s.Spec.Name, err)
			}
			id, warnings, done, ready.rollout, ready.began = made.ID, made.Warnings, "created", 1, true
			return nil
		case p.planned != "" && digestOf(have.Service.Spec) != ready.replaces:
			return fmt.Errorf("another client changed service %s during the deployment: run `skep deploy --plan` again", s.Spec.Name)
		}
		id, ready.version = have.Service.ID, have.Service.Version.Index
		if ready.unchanged && digestOf(have.Service.Spec) == ready.replaces {
			if left, err := p.skipUnchanged(ctx, have.Service, ready); left || err != nil {
				return err
			}
		}
		if spec.TaskTemplate.ForceUpdate = have.Service.Spec.TaskTemplate.ForceUpdate; ready.restarts {
			spec.TaskTemplate.ForceUpdate++
		}
		o := client.ServiceUpdateOptions{Version: have.Service.Version, Spec: spec, EncodedRegistryAuth: ready.auth}
		if ready.auth == "" {
			o.RegistryAuthFrom = swarm.RegistryAuthFromSpec
		}
		updated, err := p.docker.ServiceUpdate(ctx, id, o)
		if err != nil {
			return fmt.Errorf("update service %s: %w", s.Spec.Name, err)
		}
		warnings = updated.Warnings
		return nil
	})
	if err != nil {
		return "", err
	}
	p.warn(warning.Other, warnings...)
	if !ready.skipped {
		p.report("%s service %s", done, s.Spec.Name)
	}
	if !ready.skipped && ready.reason != "" { // on its own line, because scripts match the other
		p.report("service %s %s", s.Spec.Name, ready.reason)
	}
	return id, nil
}
