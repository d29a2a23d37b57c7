package adopt

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// The labels that Compose gives its containers.
const (
	projectLabel  = "com.docker.compose.project"
	serviceLabel  = "com.docker.compose.service"
	oneOffLabel   = "com.docker.compose.oneoff"
	filesLabel    = "com.docker.compose.project.config_files"
	dirLabel      = "com.docker.compose.project.working_dir"
	envFilesLabel = "com.docker.compose.project.environment_file"
	versionLabel  = "com.docker.compose.version"
)

// dockerContainer is a container of Docker Engine.
type dockerContainer struct{ container.InspectResponse }

func (c *dockerContainer) name() string { return strings.TrimPrefix(c.Name, "/") }

func (c *dockerContainer) label(key string) string { return c.Config.Labels[key] }

// active reports whether a container runs, or is going to by itself.
func (c *dockerContainer) active() bool { return c.State.Running || c.State.Restarting }

// mayRun reports whether a container is active, or starts at the next boot.
func (c *dockerContainer) mayRun() bool { return c.active() || c.HostConfig.RestartPolicy.IsAlways() }

// timeOf parses a time in the state of a container. It is zero for an event that has not happened.
func timeOf(text string) time.Time {
	t, _ := time.Parse(time.RFC3339Nano, text) // Docker writes no other format
	return t
}

// listContainers returns all containers of Docker, by name.
func listContainers(ctx context.Context, docker *client.Client) ([]*dockerContainer, error) {
	list, err := docker.ContainerList(ctx, client.ContainerListOptions{All: true})
	if err != nil {
		return nil, fmt.Errorf("list Docker's containers: %w", err)
	}
	var all []*dockerContainer
	for _, summary := range list.Items {
		c, err := docker.ContainerInspect(ctx, summary.ID, client.ContainerInspectOptions{})
		if errdefs.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("inspect Docker's container %s: %w", summary.ID, err)
		}
		all = append(all, &dockerContainer{c.Container})
	}
	slices.SortFunc(all, func(a, b *dockerContainer) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

// project is a Compose project on Docker.
type project struct {
	name string
	// services has its containers by service, without those of `docker compose run`.
	services map[string][]*dockerContainer
	// running has the keys of the services that run on Docker, or that ran until an import stopped them.
	running map[string]bool
	// record is that of its import, or nil. onSkep are the services of the stack with its name.
	record *skepv1.ImportedProject
	onSkep []swarm.Service
	// aliases are the names of its containers that its services get.
	aliases []*skepv1.ImportedAlias
	// files says how to load its compose files, and stack is what they describe; nil if they cannot be loaded.
	files compose.Options
	stack *compose.Stack
}

// findProject returns the project with a name.
func findProject(all []*dockerContainer, name string) (*project, error) {
	p, others := &project{name: name, services: map[string][]*dockerContainer{}}, map[string]bool{}
	for _, c := range all {
		switch of := c.label(projectLabel); {
		case of == "" || strings.EqualFold(c.label(oneOffLabel), "true"):
		case of == name:
			p.services[c.label(serviceLabel)] = append(p.services[c.label(serviceLabel)], c)
		default:
			others[of] = true
		}
	}
	switch {
	case len(p.services) > 0:
		return p, nil
	case len(others) > 0:
		return nil, fmt.Errorf("no container of Docker belongs to the Compose project %s: choose from %s",
			name, strings.Join(slices.Sorted(maps.Keys(others)), ", "))
	default:
		return nil, fmt.Errorf("no container of Docker belongs to the Compose project %s, or to any other", name)
	}
}

// containers returns the containers of the project, by service.
func (p *project) containers() (all []*dockerContainer) {
	for _, key := range slices.Sorted(maps.Keys(p.services)) {
		all = append(all, p.services[key]...)
	}
	return all
}

// hasService reports whether the project has a container of a service, given its name in the swarm.
func (p *project) hasService(name string) bool {
	return slices.ContainsFunc(p.containers(), func(c *dockerContainer) bool {
		return compose.ServiceName(p.name, c.label(serviceLabel)) == name
	})
}

// adopted returns the services of the files that move: those that have containers, and are not idle.
func (p *project) adopted() (list []compose.Service) {
	if p.stack == nil {
		return nil
	}
	for _, s := range p.stack.Services {
		if len(p.services[s.Key]) > 0 && !p.isIdle(s) {
			list = append(list, s)
		}
	}
	return list
}

// adopts reports whether the service with a key moves.
func (p *project) adopts(key string) bool {
	return slices.ContainsFunc(p.adopted(), func(s compose.Service) bool { return s.Key == key })
}
