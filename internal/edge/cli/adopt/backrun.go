package adopt

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// poll is how often containers are inspected until they have stopped, or are healthy.
const poll = 100 * time.Millisecond

// Run moves the projects back. The plan must not be Blocked. It returns how long they were down.
func (r *Return) Run(ctx context.Context) (downtime time.Duration, _ error) {
	if err := r.runRounds(ctx, r.volumes); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := r.removeStacks(ctx); err != nil {
		return 0, err
	}
	for _, step := range r.volumes {
		step.Action = skepclient.ImportReturn
		done, err := r.skep.ImportVolume(ctx, step)
		if err != nil {
			return 0, err
		}
		if done.Kept != "" { // otherwise no task has mounted it
			r.o.Say("gave volume %s to Docker; its former data is in %s", step.Volume, done.Kept)
		}
	}
	for _, p := range r.projects {
		if err := r.startContainers(ctx, p); err != nil {
			return 0, err
		}
	}
	return time.Since(began), errors.Join(r.cancelCopies(ctx), r.removeRecords(ctx))
}

// removeStacks removes the stacks from Skep, and waits until none of their containers runs on this node. Their volumes
// stay.
func (r *Return) removeStacks(ctx context.Context) error {
	if r.skep == nil {
		return nil
	}
	for _, p := range r.projects {
		if _, err := r.skep.CancelDeployment(ctx, p.name); err != nil && !isNotFound(err) {
			return fmt.Errorf("cancel the deployment of %s: %w", p.name, err)
		}
		objects, err := deploy.ObjectsOf(ctx, r.node.API, p.name)
		if err != nil {
			return err
		}
		// Other stacks may use its networks, and its secrets may have the only copy of a rotated value.
		services := slices.DeleteFunc(objects, func(o deploy.Object) bool { return o.Kind != "service" })
		if err := deploy.Remove(ctx, r.node.API, p.name, services, r.o.Say); err != nil {
			return err
		}
	}
	for _, p := range r.projects {
		if err := r.awaitStop(ctx, p); err != nil {
			return fmt.Errorf("wait until the tasks of %s have stopped: %w", p.name, err)
		}
	}
	return nil
}

func isNotFound(err error) bool {
	failure, ok := errors.AsType[*skepclient.Error](err)
	return ok && failure.StatusCode == http.StatusNotFound
}

// awaitStop waits until the node has no container of a stack that runs or is about to.
func (r *Return) awaitStop(ctx context.Context, p *project) error {
	for {
		filters := deploy.StackFilter(p.name).Add("label", model.TaskIDLabel)
		list, err := r.node.API.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: filters})
		if err != nil {
			return err
		}
		mayRun := func(c container.Summary) bool {
			return c.State != container.StateExited && c.State != container.StateDead
		}
		if !slices.ContainsFunc(list.Items, mayRun) {
			return nil
		}
		if err := backoff.Sleep(ctx, poll); err != nil {
			return err
		}
	}
}

// startContainers starts the containers of a project once those that they depend on are healthy, with the restart policies
// of its files.
func (r *Return) startContainers(ctx context.Context, p *project) error {
	var failures []error
	for _, group := range p.startOrder() {
		var started []*dockerContainer
		for _, key := range group {
			started = append(started, slices.DeleteFunc(slices.Clone(p.services[key]), func(c *dockerContainer) bool { return !r.starts(p, c) })...)
		}
		for _, c := range started {
			if err := r.setRestart(ctx, c, p.restartPolicy(c.label(serviceLabel))); err != nil {
				return err
			}
			if _, err := r.docker.API.ContainerStart(ctx, c.ID, client.ContainerStartOptions{}); err != nil {
				return fmt.Errorf("start container %s on Docker: %w", c.name(), err)
			}
			r.o.Say("started container %s on Docker", c.name())
		}
		for _, c := range started { // one that fails must not keep the others down
			ignoresHealth := func(s compose.Service) bool { return s.Key == c.label(serviceLabel) && disablesHealthCheck(s) }
			if slices.ContainsFunc(p.adopted(), ignoresHealth) {
				continue
			}
			if err := r.awaitHealth(ctx, c); err != nil {
				failures = append(failures, fmt.Errorf("container %s on Docker: %w; see `docker logs %[1]s`", c.name(), err))
			}
		}
	}
	return errors.Join(failures...)
}

// awaitHealth waits until the health check of a container has a result, if it has one.
func (r *Return) awaitHealth(ctx context.Context, c *dockerContainer) error {
	ctx, cancel := context.WithTimeout(ctx, r.o.Deploy.Timeout)
	defer cancel()
	r.o.Progress("container %s: waiting for its health check", c.name())
	for {
		if backoff.Sleep(ctx, poll) != nil {
			return errors.New("it has not become healthy")
		}
		now, err := r.docker.API.ContainerInspect(ctx, c.ID, client.ContainerInspectOptions{})
		if err != nil {
			return err
		}
		switch state := now.Container.State; {
		case state.Restarting, !state.Running && state.ExitCode != 0:
			return fmt.Errorf("it has exited with code %d", state.ExitCode)
		case !state.Running, state.Health == nil, state.Health.Status == container.Healthy:
			return nil
		case state.Health.Status == container.Unhealthy:
			return errors.New("it is unhealthy")
		}
	}
}

// restartPolicy returns the policy that Compose gives the containers of a service.
func (p *project) restartPolicy(key string) container.RestartPolicy {
	policy := container.RestartPolicy{Name: container.RestartPolicyDisabled}
	for _, s := range p.adopted() {
		if s.Key == key {
			name, attempts, _ := strings.Cut(s.Restart, ":")
			policy.Name = container.RestartPolicyMode(name)
			policy.MaximumRetryCount, _ = strconv.Atoi(attempts) // zero without a limit
		}
	}
	return policy
}

// cancelCopies deletes the hidden copies of an adoption that never got to its switch.
func (r *Return) cancelCopies(ctx context.Context) error {
	for _, p := range r.projects {
		for _, c := range p.containers() {
			for _, m := range c.Mounts {
				if m.Type != mount.TypeVolume || r.skep == nil {
					continue
				}
				step := skepclient.VolumeImport{Action: skepclient.ImportCancel, Volume: replacementOf(p, c, m, nil)}
				if _, err := r.skep.ImportVolume(ctx, step); err != nil {
					return fmt.Errorf("delete the unfinished copy of volume %s: %w", step.Volume, err)
				}
			}
		}
	}
	return nil
}
