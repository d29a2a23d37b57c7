package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// KeepFormerName switches to the name that older versions of Skep derived, if the stack exists only under that one. A
// second stack would start with empty volumes. It fails if the old stack may be another project. Call it before
// Prepare.
func (p *Deployment) KeepFormerName(ctx context.Context) error {
	name, former := p.stack.Name, p.stack.FormerName
	if former == "" {
		return nil
	}
	if current, err := p.deployedServices(ctx); err != nil || len(current) > 0 {
		return err
	}
	old, err := p.docker.ServiceList(ctx, client.ServiceListOptions{Filters: StackFilter(former)})
	switch {
	case err != nil:
		return fmt.Errorf("list services: %w", err)
	case len(old.Items) == 0:
		return nil
	case !sameProject(p.stack.Former, old.Items):
		//nolint:staticcheck // a name
		return fmt.Errorf("Compose calls this project %s (see COMPOSE_PROJECT_NAME and COMPOSE_FILE), but the swarm has only the stack %s, "+
			"which is what Skep called it before 0.6.0. Nothing was changed\n"+
			"use --name %s to update that stack, or --name %s to create a second one with empty volumes", name, former, former, name)
	}
	p.warn(warning.Other,
		fmt.Sprintf("warning: keeping the stack name %s, under which this project already runs, although Compose calls it %s "+
			"(see COMPOSE_PROJECT_NAME and COMPOSE_FILE). Use --name %s or set COMPOSE_PROJECT_NAME=%s: "+
			"without that, a deployment that changes the services is refused", former, name, former, former))
	p.stack = p.stack.Former
	return nil
}

// sameProject reports whether running services clearly came from a stack's files. Staging and production often differ
// in one variable only, so all settings must match. Image tags may differ if the stack publishes a fixed port, since
// a second copy of it could not run in this swarm.
func sameProject(stack *compose.Stack, running []swarm.Service) bool {
	if stack == nil {
		return false
	}
	unique := slices.ContainsFunc(stack.Services, func(s compose.Service) bool {
		return s.Spec.EndpointSpec != nil && slices.ContainsFunc(s.Spec.EndpointSpec.Ports, func(p swarm.PortConfig) bool {
			return p.PublishedPort != 0 && p.PublishMode != swarm.PortConfigPublishModeHost
		})
	})
	for _, s := range stack.Services {
		i := slices.IndexFunc(running, func(r swarm.Service) bool { return r.Spec.Name == s.Spec.Name })
		if i < 0 || !sameSettings(running[i].Spec, s) {
			return false
		}
		have, want := running[i].Spec.Labels[compose.LabelImage], s.Spec.Labels[compose.LabelImage]
		if have != want && (!unique || repository(have) != repository(want)) {
			return false
		}
	}
	return true
}

// withoutGeneratedNames returns a spec without the host name and the alias that addHostname and addAlias may add.
func withoutGeneratedNames(spec swarm.ServiceSpec, containerName string) swarm.ServiceSpec {
	task := &spec.TaskTemplate
	if c := task.ContainerSpec; c != nil && c.Hostname == model.StableHostname(spec.Name) {
		unnamed := *c
		unnamed.Hostname = ""
		task.ContainerSpec = &unnamed
	}
	task.Networks = slices.Clone(task.Networks)
	for i, a := range task.Networks {
		task.Networks[i].Aliases = slices.DeleteFunc(slices.Clone(a.Aliases), func(alias string) bool { return alias == containerName })
	}
	return spec
}

// sameSettings compares a deployed spec with the files, apart from images and what a deployment, the swarm or an
// operator sets.
func sameSettings(have swarm.ServiceSpec, want compose.Service) bool {
	a, errA := convert.StoreServiceSpec(withoutGeneratedNames(have, want.ContainerName), nil)
	b, errB := convert.StoreServiceSpec(withoutGeneratedNames(want.Spec, want.ContainerName), nil)
	if errA != nil || errB != nil {
		return false
	}
	// One spec has the ids of its networks, the other their names.
	changes := specdiff.SpecChanges(specdiff.Normal(a), specdiff.Normal(b), func(string) string { return "" })
	return !slices.ContainsFunc(changes, func(c specdiff.SpecChange) bool {
		return !slices.Contains([]string{"image", "placement platforms", "force update", "replicas"}, c.What)
	})
}

// repository returns the name of an image without tag and digest.
func repository(image string) string {
	if named, err := reference.ParseNormalizedNamed(image); err == nil {
		return named.Name()
	}
	return image
}
