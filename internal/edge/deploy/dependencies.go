package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/verdict"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// services creates and updates services, each once its dependencies are running.
func (p *Deployment) services(ctx context.Context) error {
	left := slices.DeleteFunc(slices.Clone(p.stack.Services), func(s compose.Service) bool { return p.ids[s.Key] != "" })
	for len(left) > 0 {
		i := p.next(left)
		if i < 0 {
			return fmt.Errorf("services.%s.depends_on: the services depend on each other in a cycle", left[0].Key)
		}
		s := left[i]
		left = slices.Delete(left, i, i+1)
		if err := p.awaitDependencies(ctx, s); err != nil {
			return err
		}
		id, err := p.replace(ctx, s)
		if err != nil {
			return err
		}
		p.ids[s.Key] = id
		p.order = append(p.order, s.Key)
		if ready := p.ready[s.Key]; p.o.Deployed != nil {
			p.o.Deployed(&skepv1.DeploymentService{
				Name: s.Spec.Name, ServiceId: id, Skipped: ready.skipped, RolloutId: ready.rollout, BeganRollout: ready.began,
			})
		}
	}
	return nil
}

// next returns the index of the first service whose dependencies are deployed, or -1. If one of those needs another such
// service, that one comes first.
func (p *Deployment) next(left []compose.Service) int {
	deployable := func(s compose.Service) bool {
		return !slices.ContainsFunc(s.After, func(key string) bool { return p.ids[key] == "" && p.has(key) })
	}
	first := slices.IndexFunc(left, deployable)
	if first < 0 {
		return first
	}
	needed := slices.IndexFunc(left, func(s compose.Service) bool {
		return deployable(s) && slices.ContainsFunc(left[first].After, func(key string) bool { return p.needs(key, s) })
	})
	return max(first, needed)
}

// watch follows the rollout of a service that was deployed.
func (p *Deployment) watch(key string, g verdict.Goal) *watch {
	w, ready := newWatch(p.ids[key], g), p.ready[key]
	w.request.Id, w.request.ServiceVersion = ready.rollout, ready.version
	w.Changed, w.Begun, w.ServiceVersion = !ready.skipped, ready.began, ready.version
	w.OwnsRollback = w.Changed && ready.rollout == 0 && ready.version == 0
	return w
}

// watches follows all services that were deployed.
func (p *Deployment) watches() []*watch {
	list := make([]*watch, len(p.order))
	for i, key := range p.order {
		list[i] = p.watch(key, verdict.Success)
	}
	return list
}

func (p *Deployment) has(key string) bool {
	return slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool { return s.Key == key })
}

// awaitDependencies waits until the dependencies of s are running, or complete if s requires that.
func (p *Deployment) awaitDependencies(ctx context.Context, s compose.Service) error {
	for _, key := range s.After {
		if p.ids[key] == "" {
			continue // its profile is not active
		}
		err := p.await(ctx, awaited{key, slices.Contains(s.AfterEnd, key)}, p.newStall(s, key))
		switch {
		case err == nil:
		case ctx.Err() != nil || !slices.Contains(s.Optional, key):
			return fmt.Errorf("%w\nservice %s depends on it, and was not deployed", err, s.Key)
		default:
			p.warn(warning.Rollout,
				fmt.Sprintf("warning: deploying service %s although %s, which it depends on, is not ready: %s", s.Key, key, oneLine(err.Error())))
		}
	}
	return nil
}

// awaited is a service that others wait for, and whether it has to complete.
type awaited struct {
	key   string
	ended bool
}

// await waits for a service once, however many others depend on it. After a stall, only those that tolerate one
// do not wait again.
func (p *Deployment) await(ctx context.Context, what awaited, s *verdict.Stall) error {
	toleratesStall := s != nil && s.Limit > 0
	if err, known := p.awaited[what]; known && (toleratesStall || !verdictOf(err).IsStall) {
		return err
	}
	w, err := p.follow(ctx, what, s)
	for err != nil && w.Last.GetInsufficientResources() && slices.ContainsFunc(p.obsolete, reserves) {
		if err := p.makeRoom(ctx); err != nil {
			return err
		}
		w, err = p.follow(ctx, what, s)
	}
	p.awaited[what] = err
	return err
}

// follow waits for a dependency.
func (p *Deployment) follow(ctx context.Context, what awaited, s *verdict.Stall) (*watch, error) {
	g := verdict.Started
	if what.ended {
		g = verdict.Completed
	}
	w := p.watch(what.key, g)
	w.Stall = s
	return w, followWithin(ctx, p.o.Timeout, p.newFeed(), []*watch{w}, p.newProgress())
}

// runsOnce reports whether another service waits for the completion of one that is not a job.
func (p *Deployment) runsOnce(s compose.Service) bool {
	return s.Spec.Mode.ReplicatedJob == nil && s.Spec.Mode.GlobalJob == nil &&
		slices.ContainsFunc(p.stack.Services, func(other compose.Service) bool { return slices.Contains(other.AfterEnd, s.Key) })
}

// markRunOnce returns a spec with workload.RunOnceLabel, unless it sets that label.
func markRunOnce(spec swarm.ServiceSpec) swarm.ServiceSpec {
	labels := map[string]string{workload.RunOnceLabel: "true"}
	maps.Copy(labels, spec.Labels)
	spec.Labels = labels
	return spec
}
