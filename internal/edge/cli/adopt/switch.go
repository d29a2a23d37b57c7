package adopt

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/platform/parallel"
)

// maxConcurrentStops bounds the containers that stop at once.
const maxConcurrentStops = 16

// Prepare does all that can be done while the containers run. The plan must not be Blocked.
func (a *Adoption) Prepare(ctx context.Context) error {
	if err := a.createNetworks(ctx); err != nil {
		return err
	}
	if err := a.copyImages(ctx); err != nil {
		return err
	}
	for _, p := range a.projects {
		d, err := a.prepareDeployment(ctx, p, a.o.Deploy, a.hasOtherNodes())
		if err != nil {
			return fmt.Errorf("project %s: %w", p.name, err)
		}
		a.deployments = append(a.deployments, d)
	}
	return a.copyBulk(ctx)
}

// Switch stops the containers, and starts the services on their data. It must follow Prepare. It returns how long the
// projects were down, or zero if they were not running.
func (a *Adoption) Switch(ctx context.Context) (downtime time.Duration, _ error) {
	if err := a.checkUnchanged(ctx, false); err != nil {
		return 0, err
	}
	if err := a.storeRecords(ctx); err != nil {
		return 0, err
	}
	for _, p := range a.projects { // first, so that no reboot from here on starts any of them
		for _, c := range p.containers() {
			if !c.mayRun() && !p.adopts(c.label(serviceLabel)) {
				continue
			}
			if err := a.setRestart(ctx, c, container.RestartPolicy{Name: container.RestartPolicyDisabled}); err != nil {
				return 0, err
			}
		}
	}
	began := time.Now()
	stopped, err := a.stopContainers(ctx)
	if err != nil {
		return 0, err
	}
	if err := a.installVolumes(ctx); err != nil {
		return 0, err
	}
	if err := a.checkUnchanged(ctx, true); err != nil {
		return 0, err
	}
	if err := a.acceptCopies(ctx); err != nil {
		return 0, err
	}
	up, err := a.deployAll(ctx)
	if err == nil && a.hasOtherNodes() {
		err = a.unpin(ctx)
	}
	if stopped == 0 {
		return 0, err
	}
	return max(0, up.Sub(began)), err
}

// checkUnchanged fails if something else, such as a panel or a job, has created or started containers since the plan was
// made. With stopped, none of the projects may be running.
func (a *Adoption) checkUnchanged(ctx context.Context, stopped bool) error {
	now, err := listContainers(ctx, a.docker.API)
	if err != nil {
		return err
	}
	for _, c := range now {
		usesVolume := slices.ContainsFunc(a.volumes, func(v *volumeCopy) bool { return c.mounts(v.source.Name) })
		if !usesVolume && !slices.Contains(a.o.Projects, c.label(projectLabel)) {
			continue
		}
		i := slices.IndexFunc(a.all, func(known *dockerContainer) bool { return known.ID == c.ID })
		planned := i >= 0 && a.moves(a.all[i])
		ranMeanwhile := i < 0 || !planned && c.State.StartedAt != a.all[i].State.StartedAt
		if ranMeanwhile || c.active() && (stopped || !planned) {
			return fmt.Errorf("container %s has been started on Docker meanwhile: turn off what has started it", c.name())
		}
	}
	return nil
}

func (p *plan) setRestart(ctx context.Context, c *dockerContainer, policy container.RestartPolicy) error {
	if _, err := p.docker.API.ContainerUpdate(ctx, c.ID, client.ContainerUpdateOptions{RestartPolicy: &policy}); err != nil {
		return fmt.Errorf("set the restart policy of Docker's container %s: %w", c.name(), err)
	}
	return nil
}

// stopContainers stops the containers of each project before those that they depend on, and returns how many were running.
func (a *Adoption) stopContainers(ctx context.Context) (running int, _ error) {
	for _, p := range slices.Backward(a.projects) {
		for _, group := range slices.Backward(p.startOrder()) {
			var containers []*dockerContainer
			for _, key := range group {
				containers = append(containers, p.services[key]...)
			}
			errs := make([]error, len(containers))
			parallel.ForEach(maxConcurrentStops, containers, func(i int, c *dockerContainer) {
				if _, err := a.docker.API.ContainerStop(ctx, c.ID, client.ContainerStopOptions{}); err != nil {
					errs[i] = fmt.Errorf("stop container %s on Docker: %w", c.name(), err)
				}
			})
			if err := errors.Join(errs...); err != nil {
				return 0, err
			}
			for _, c := range containers {
				if c.active() {
					running++
					a.o.Say("stopped container %s on Docker", c.name())
				}
			}
		}
	}
	return running, nil
}
