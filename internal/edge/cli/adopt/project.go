package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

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

// load reads the project's files: those in the options, or else those with which its newest container was created.
func (p *project) load(ctx context.Context, o compose.Options) error {
	newest := slices.MaxFunc(p.containers(), func(a, b *dockerContainer) int { return cmp.Compare(a.Created, b.Created) })
	paths := func(label string) []string {
		return strings.FieldsFunc(newest.label(label), func(r rune) bool { return r == ',' })
	}
	o.Name = p.name
	if len(o.Files) == 0 {
		o.Files = paths(filesLabel)
		if len(o.Files) == 0 || slices.Contains(o.Files, "-") {
			return errors.New("its containers do not name their compose files: name them with --file")
		}
		if dir := newest.label(dirLabel); dir != "" && filepath.Clean(dir) != filepath.Dir(o.Files[0]) {
			return fmt.Errorf("it was started with --project-directory, but Skep resolves paths beside the first file: copy that to %s", dir)
		}
		if len(o.EnvFiles) == 0 {
			o.EnvFiles = paths(envFilesLabel)
		}
	}
	stack, err := compose.Load(ctx, o)
	if err == nil && slices.ContainsFunc(stack.Inactive, p.hasService) { // it was started with profiles
		o.Profiles = []string{"*"}
		stack, err = compose.Load(ctx, o)
	}
	if err == nil {
		p.files, p.stack = o, stack
	}
	return err
}

// outlived is how long the rest of a project must have run after a container, for that to count as completed. Stopping a
// project takes less.
const outlived = 2 * time.Minute

// completed reports whether a container has ended with success, while the project went on.
func (p *project) completed(c *dockerContainer) bool {
	end := timeOf(c.State.FinishedAt).Add(outlived)
	wentOn := func(other *dockerContainer) bool {
		return other.active() && time.Now().After(end) || timeOf(other.State.FinishedAt).After(end)
	}
	return c.State.Status == container.StateExited && c.State.ExitCode == 0 && slices.ContainsFunc(p.containers(), wentOn)
}

// awaitsEnd reports whether another service waits for the end of a service, which makes that a job.
func (p *project) awaitsEnd(key string) bool {
	return slices.ContainsFunc(p.adopted(), func(s compose.Service) bool { return slices.Contains(s.AfterEnd, key) })
}

// hasService reports whether the project has a container of a service, given its name in the swarm.
func (p *project) hasService(name string) bool {
	return len(p.services[strings.TrimPrefix(name, p.name+"_")]) > 0
}

// adopted returns the services of the files that have containers.
func (p *project) adopted() (list []compose.Service) {
	if p.stack == nil {
		return nil
	}
	for _, s := range p.stack.Services {
		if len(p.services[s.Key]) > 0 {
			list = append(list, s)
		}
	}
	return list
}

// startOrder returns the keys of the services that have containers, in groups that each depend only on earlier ones.
func (p *project) startOrder() (groups [][]string) {
	after := map[string][]string{}
	for _, s := range p.adopted() {
		after[s.Key] = s.After
	}
	for left := slices.Sorted(maps.Keys(p.services)); len(left) > 0; {
		waits := func(key string) bool {
			return slices.ContainsFunc(after[key], func(other string) bool { return slices.Contains(left, other) })
		}
		group := slices.DeleteFunc(slices.Clone(left), waits)
		if len(group) == 0 { // the files have a cycle
			group = slices.Clone(left)
		}
		groups, left = append(groups, group), slices.DeleteFunc(left, func(key string) bool { return slices.Contains(group, key) })
	}
	return groups
}
