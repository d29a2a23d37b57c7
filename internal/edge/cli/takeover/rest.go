package takeover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// RestLabel marks a service that a takeover has suspended. Its value is the previous task count, or restGlobal.
	RestLabel  = labels.Import
	restGlobal = "global"
	// nowhere is a constraint that no node satisfies. It suspends a global service.
	nowhere = "node.id==" + RestLabel
)

// resting reports whether a takeover has suspended the service.
func resting(spec *swarm.ServiceSpec) bool { return spec.Labels[RestLabel] != "" }

// rest suspends a service: it removes the tasks and records their count.
func rest(spec *swarm.ServiceSpec) {
	if resting(spec) {
		return
	}
	had := restGlobal
	switch {
	case spec.Mode.Replicated != nil:
		replicas := uint64(1)
		if r := spec.Mode.Replicated.Replicas; r != nil {
			replicas = *r
		}
		had, spec.Mode.Replicated = strconv.FormatUint(replicas, 10), &swarm.ReplicatedService{Replicas: new(uint64)}
	default:
		p := swarm.Placement{}
		if spec.TaskTemplate.Placement != nil {
			p = *spec.TaskTemplate.Placement
		}
		p.Constraints = append(slices.Clone(p.Constraints), nowhere)
		spec.TaskTemplate.Placement = &p
	}
	setLabel(spec, RestLabel, had)
}

// setLabel sets a label without changing the map that a spec may share.
func setLabel(spec *swarm.ServiceSpec, key, value string) {
	all := map[string]string{}
	maps.Copy(all, spec.Labels)
	all[key] = value
	spec.Labels = all
}

// wake undoes rest.
func wake(spec *swarm.ServiceSpec) error {
	had := spec.Labels[RestLabel]
	if had == "" {
		return nil
	}
	if had == restGlobal {
		if spec.TaskTemplate.Placement != nil {
			p := *spec.TaskTemplate.Placement
			p.Constraints = slices.DeleteFunc(slices.Clone(p.Constraints), func(c string) bool { return c == nowhere })
			spec.TaskTemplate.Placement = &p
		}
	} else {
		replicas, err := strconv.ParseUint(had, 10, 64)
		if err != nil || spec.Mode.Replicated == nil {
			return fmt.Errorf("service %s: its label %s=%s does not say how many tasks it had: scale it yourself, and remove the label",
				spec.Name, RestLabel, had)
		}
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	}
	spec.Labels = maps.Clone(spec.Labels)
	delete(spec.Labels, RestLabel)
	delete(spec.Labels, labels.ImportStopped)
	return nil
}

// change updates a service with f, and retries after a concurrent update.
func change(ctx context.Context, api *client.Client, id string, f func(*swarm.ServiceSpec) error) error {
	return deploy.RetryConflict(ctx, func() error {
		s, err := api.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
		if err != nil {
			return err
		}
		spec := s.Service.Spec
		if err := f(&spec); err != nil {
			return err
		}
		_, err = api.ServiceUpdate(ctx, id, client.ServiceUpdateOptions{
			Version: s.Service.Version, Spec: spec, RegistryAuthFrom: swarm.RegistryAuthFromSpec,
		})
		return err
	})
}

// awaitEnd waits until no task of these services is running. Tasks on nodes that are down are ignored, because
// their state is unknown.
func awaitEnd(ctx context.Context, api *client.Client, services map[string]string) error {
	for {
		nodes, err := api.NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return fmt.Errorf("list nodes: %w", err)
		}
		ready := map[string]bool{}
		for _, n := range nodes.Items {
			ready[n.ID] = n.Status.State == swarm.NodeStateReady
		}
		tasks, err := api.TaskList(ctx, client.TaskListOptions{})
		if err != nil {
			return fmt.Errorf("list tasks: %w", err)
		}
		left := map[string]bool{}
		for _, t := range tasks.Items {
			if name := services[t.ServiceID]; name != "" && ready[t.NodeID] && !ended(t.Status.State) {
				left[name] = true
			}
		}
		if len(left) == 0 {
			return nil
		}
		if err := backoff.Sleep(ctx, 200*time.Millisecond); err != nil {
			return fmt.Errorf("wait until the tasks of %s have stopped: %w", strings.Join(slices.Sorted(maps.Keys(left)), ", "), err)
		}
	}
}

func ended(state swarm.TaskState) bool {
	switch state {
	case swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateFailed, swarm.TaskStateRejected, swarm.TaskStateRemove,
		swarm.TaskStateOrphaned:
		return true
	default:
		return false
	}
}

// Back rolls back a takeover: it stops on the target the services that were stopped on the source, and restarts
// them on the source. It returns the names of the restarted services.
func Back(ctx context.Context, from, to *Side, say func(format string, values ...any)) ([]string, error) {
	stopping := map[string]string{}
	var names []string
	for _, s := range from.services {
		if !resting(&s.Spec) {
			continue
		}
		names = append(names, s.Spec.Name)
		here := to.service(s.Spec.Name)
		if here == nil {
			continue
		}
		stopping[here.ID] = s.Spec.Name
		if resting(&here.Spec) { // after an interruption, its tasks may still run
			continue
		}
		if err := change(ctx, to.API, here.ID, func(spec *swarm.ServiceSpec) error { restHere(spec); return nil }); err != nil {
			return nil, fmt.Errorf("stop service %s on Skep: %w", s.Spec.Name, err)
		}
		say("stopping service %s on Skep", s.Spec.Name)
	}
	// Two databases must not serve the same clients, and two services must not claim the same port.
	if err := awaitEnd(ctx, to.API, stopping); err != nil {
		return nil, err
	}
	var errs []error
	for _, s := range from.services {
		if !resting(&s.Spec) {
			continue
		}
		err := change(ctx, from.API, s.ID, wake)
		if errdefs.IsNotFound(err) {
			continue // removed meanwhile
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("start service %s on Docker again: %w", s.Spec.Name, err))
			continue
		}
		say("starting service %s on Docker again", s.Spec.Name)
	}
	return names, errors.Join(errs...)
}

// restHere suspends a service on the target. Its published ports would otherwise keep routing traffic to it
// instead of to Docker's service on this host.
func restHere(spec *swarm.ServiceSpec) {
	rest(spec)
	if spec.EndpointSpec != nil {
		e := *spec.EndpointSpec
		e.Ports = nil
		spec.EndpointSpec = &e
	}
}
