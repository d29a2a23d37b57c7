package adopt

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// This file judges the services of a project by the states of their containers: running, stopped, finished or unhealthy.

// findRunning reads what Skep has of a project, and finds the services that run, or that an import has stopped. skep may
// be nil.
func (p *project) findRunning(ctx context.Context, node Engine, skep *skepclient.Client) error {
	if skep != nil {
		list, err := node.API.ServiceList(ctx, client.ServiceListOptions{Filters: deploy.StackFilter(p.name)})
		if err != nil {
			return fmt.Errorf("list the services of stack %s: %w", p.name, err)
		}
		p.onSkep = list.Items
		p.record, err = deploy.ImportedProject(ctx, skep, p.name)
		if err != nil {
			return err
		}
	}
	p.running = map[string]bool{}
	for key, containers := range p.services {
		stoppedByImport := func(c *dockerContainer) bool {
			return slices.Contains(p.record.GetRunningServices(), key) && !timeOf(c.State.StartedAt).After(p.record.GetSwitchedAt().AsTime())
		}
		movedWithoutRecord := func(s swarm.Service) bool {
			return p.record == nil && s.Spec.Name == compose.ServiceName(p.name, key) && s.Spec.Labels[labels.Adopted] != ""
		}
		if slices.ContainsFunc(containers, (*dockerContainer).active) || slices.ContainsFunc(containers, stoppedByImport) ||
			slices.ContainsFunc(p.onSkep, movedWithoutRecord) {
			p.running[key] = true
		}
	}
	return nil
}

// isIdle reports whether a service has a profile and does not run. Such a service stays out of the move.
func (p *project) isIdle(s compose.Service) bool { return s.HasProfiles && !p.running[s.Key] }

// outlived is how long the rest of a project must have run after a container, for that to count as completed. Stopping a
// project takes less.
const outlived = 2 * time.Minute

// completed reports whether a container has ended with success, while the project went on.
func (p *project) completed(c *dockerContainer) bool {
	end := timeOf(c.State.FinishedAt).Add(outlived)
	wentOn := func(other *dockerContainer) bool {
		return other.active() && time.Now().After(end) || timeOf(other.State.FinishedAt).After(end)
	}
	return c.succeeded() && slices.ContainsFunc(p.containers(), wentOn)
}

func (c *dockerContainer) succeeded() bool {
	return c.State.Status == container.StateExited && c.State.ExitCode == 0
}

// awaitsEnd reports whether another service waits for the end of a service, which makes that a job.
func (p *project) awaitsEnd(key string) bool {
	return slices.ContainsFunc(p.adopted(), func(s compose.Service) bool { return slices.Contains(s.AfterEnd, key) })
}

// finished reports whether a service has ended by itself, and Docker is not going to restart it.
func (p *project) finished(s compose.Service) bool {
	c, policy := p.services[s.Key][0], p.restartPolicy(s.Key)
	if p.running[s.Key] || c.State.Status != container.StateExited || policy.IsAlways() || policy.IsUnlessStopped() {
		return false
	}
	return len(p.running) > 0 || p.awaitsEnd(s.Key) || p.completed(c)
}

// planFinished names a service that has ended and would run again, as it would with `docker compose up`.
func (a *Adoption) planFinished(p *project, s compose.Service) {
	if !p.finished(s) || a.deployed[p.name] {
		return
	}
	const prevent = "add `profiles: [setup]` to it"
	restartsByDefault := s.Spec.TaskTemplate.RestartPolicy == nil && s.Spec.Mode.ReplicatedJob == nil && !p.awaitsEnd(s.Key)
	if restartsByDefault && p.services[s.Key][0].succeeded() {
		a.add(takeover.Waits, "service", s.Key, "it has ended, and Skep would restart it again and again: "+
			"to leave it out, %s; to run it once more, add `restart: \"no\"`; to keep it running, add `restart: always`", prevent)
	} else {
		a.add(takeover.Yours, "service", s.Key, "it has ended, and RUNS AGAIN on Skep, on the same data: to prevent that, %s", prevent)
	}
}

// planIdle plans a service of a profile that does not run. Its volumes move, so that it finds its data if it is
// deployed later.
func (a *Adoption) planIdle(ctx context.Context, p *project, key string) error {
	a.add(takeover.Left, "service", key, "it has a profile and does not run, so it is not started")
	for _, c := range p.services[key] {
		if err := a.planIdleVolumes(ctx, p, c); err != nil {
			return err
		}
	}
	return nil
}

// checkHealth finds a container that serves although its health check fails. Only Docker sends it traffic.
func (a *Adoption) checkHealth(p *project, s compose.Service, c *dockerContainer) {
	health := c.State.Health
	if !c.State.Running || health == nil || disablesHealthCheck(s) {
		return
	}
	failsSoFar := health.Status == container.Starting && len(health.Log) > 0 && health.Log[len(health.Log)-1].ExitCode != 0
	if health.Status != container.Unhealthy && !failsSoFar {
		return
	}
	state := "is unhealthy"
	if failsSoFar {
		state = "has not passed its health check yet"
	}
	a.add(takeover.Waits, "service", s.Key, "container %s %s, so Skep would send it no traffic: see `docker inspect --format "+
		"'{{json .State.Health}}' %[1]s`, correct the check and run `%[3]s`, or write `healthcheck: {disable: true}`",
		c.name(), state, p.upCommand(s.Key))
}

func disablesHealthCheck(s compose.Service) bool {
	check := s.Spec.TaskTemplate.ContainerSpec.Healthcheck
	return check != nil && len(check.Test) > 0 && strings.EqualFold(check.Test[0], "NONE")
}
