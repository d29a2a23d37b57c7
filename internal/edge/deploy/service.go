package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// readyService is a service ready to be submitted to the swarm.
type readyService struct {
	spec swarm.ServiceSpec
	// auth are the credentials for its image, for the API; "" for none.
	auth string
	// before is the existing service without its implicit volumes, or nil.
	before *swarm.Service
	// replaces is the digest of its spec, or "".
	replaces string
	// unresolved is set if the registry did not respond, so the service keeps its current image.
	unresolved bool
	// unchanged is set if the plan found that before has this spec.
	unchanged bool
	// reason says why the update replaces its tasks, according to the plan; "" if it replaces none.
	reason string
	// askedPaths are the implicit volumes about whose files the plan asks. A submission means that they are kept.
	askedPaths []string
}

// prepare inspects the existing services and resolves image digests.
func (p *Deployment) prepare(ctx context.Context) error {
	if err := p.externals(ctx); err != nil {
		return err
	}
	p.warnOfPartners()
	p.ready = make(map[string]*readyService, len(p.stack.Services))
	var unknown []error
	if err := p.exemptServers(ctx); err != nil {
		return err
	}
	for _, s := range p.stack.Services {
		one := &readyService{spec: s.Spec}
		p.ready[s.Key] = one
		var err error
		one.auth, err = p.credentials(s.Spec)
		if err != nil {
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
			one.before, one.replaces = &have, skepclient.SpecDigest(have.Spec)
			have.Spec, one.spec = withoutImplicit(have.Spec), withKeptFiles(one.spec, volumespec.KeptFiles(have.Spec.Labels))
			// The label alone must not change a service that an earlier version or Docker's client deployed.
			if p.runsOnce(s) && have.Spec.Labels[workload.RunOnceLabel] != "" {
				one.spec = markRunOnce(one.spec)
			}
		}
		markDefaults(one)
		p.addAlias(s, one)
		if err := p.shareVolumes(ctx, one); err != nil {
			return err
		}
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
	for _, s := range slices.Concat(p.stack.Services, p.leftOut) {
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
	return p.withRunOnce(s, withKeptFiles(p.ready[s.Key].spec, p.ready[s.Key].askedPaths))
}

// withRunOnce returns a spec for a service, marked if the service runs once.
func (p *Deployment) withRunOnce(s compose.Service, spec swarm.ServiceSpec) swarm.ServiceSpec {
	if p.runsOnce(s) {
		return markRunOnce(spec)
	}
	return spec
}

// runsOnce reports whether a service that is not a job is a setup step, or another one waits for its completion.
func (p *Deployment) runsOnce(s compose.Service) bool {
	if s.IsJob() {
		return false
	}
	return s.IsSetup || p.keyInFiles(func(other compose.Service) bool { return slices.Contains(other.AfterEnd, s.Key) }) != ""
}

// markRunOnce returns a spec with workload.RunOnceLabel, unless it sets that label.
func markRunOnce(spec swarm.ServiceSpec) swarm.ServiceSpec {
	labels := map[string]string{workload.RunOnceLabel: "true"}
	maps.Copy(labels, spec.Labels)
	spec.Labels = labels
	return spec
}
