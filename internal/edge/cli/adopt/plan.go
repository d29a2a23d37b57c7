package adopt

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// keep is the state of a step about something that stays as it is, and that the tasks use too.
const keep takeover.State = "keep"

// Options configure an adoption, or its rollback.
type Options struct {
	// Projects are the names of the projects, which move together.
	Projects []string
	// Files has the environment for the compose files. For a single project, it may also name these and the env files.
	Files compose.Options
	// Discard lists the anonymous volumes whose files may stay behind, each as SERVICE:PATH.
	Discard []string
	// ReplaceVolumes lets a copy replace a volume to which Skep's tasks may have written.
	ReplaceVolumes bool
	// Deploy has the timeout and the output of the deployments.
	Deploy deploy.Options
	// Say reports completed steps to the user; Progress reports the current one.
	Say, Progress func(format string, values ...any)
}

// Engine is Docker Engine or a Skep node.
type Engine struct {
	API  *client.Client
	Info system.Info
}

// plan is what an adoption and a return have in common.
type plan struct {
	// Steps describe what is going to happen. One in the state takeover.Waits prevents all of it.
	Steps []takeover.Step

	docker, node Engine
	skep         *skepclient.Client // nil without a node
	o            Options
	all          []*dockerContainer
	projects     []*project
}

func newPlan(ctx context.Context, docker, node Engine, o Options) (plan, error) {
	p := plan{docker: docker, node: node, o: o}
	if node.API != nil {
		p.skep = skepclient.New(node.API)
		if !node.Info.Swarm.ControlAvailable {
			return p, errors.New("this Skep node is not a manager, so it cannot deploy: run `skep up`, or promote it with `skep nodes promote`")
		}
		p.o.Files.Stored = func(name string) (compose.Stored, error) {
			stored, err := deploy.StoredVariables(ctx, p.skep, name)
			return stored[name], err
		}
	}
	var err error
	p.all, err = listContainers(ctx, docker.API)
	if err != nil {
		return p, err
	}
	for _, name := range o.Projects {
		found, err := findProject(p.all, name)
		if err != nil {
			return p, err
		}
		if err := found.findRunning(ctx, node, p.skep); err != nil {
			return p, err
		}
		p.projects = append(p.projects, found)
	}
	return p, nil
}

func (p *plan) add(state takeover.State, kind, name, format string, values ...any) {
	step := takeover.Step{State: state, Kind: kind, Name: name, Why: fmt.Sprintf(format, values...)}
	same := func(s takeover.Step) bool {
		return s.State == state && s.Kind == kind && s.Name == name && s.Why == step.Why
	}
	if !slices.ContainsFunc(p.Steps, same) {
		p.Steps = append(p.Steps, step)
	}
}

// Blocked reports whether a step waits for the user.
func (p *plan) Blocked() bool {
	return slices.ContainsFunc(p.Steps, func(s takeover.Step) bool { return s.State == takeover.Waits })
}

// moves reports whether a container belongs to a service of one of the projects.
func (p *plan) moves(c *dockerContainer) bool {
	return slices.ContainsFunc(p.projects, func(pr *project) bool { return slices.Contains(pr.services[c.label(serviceLabel)], c) })
}

// importStep returns the request for a step with one of Docker's volumes.
func (p *plan) importStep(action skepclient.ImportAction, dockerVolume, volume string) skepclient.VolumeImport {
	return skepclient.VolumeImport{
		Action: action, Volume: volume, DockerRoot: p.docker.Info.DockerRootDir, DockerVolume: dockerVolume,
		DockerContainer: p.projects[0].containers()[0].ID,
	}
}

// Adoption is the planned move of some projects to Skep.
type Adoption struct {
	plan

	// deployed marks the projects that have services on Skep. Their images and volumes were complete before the first.
	deployed map[string]bool
	images   map[string]*imageCopy // by their names on Skep
	volumes  []*volumeCopy
	networks []newNetwork
	// deployments are set by Prepare, in the order of the projects.
	deployments []*deploy.Deployment
}

// New plans the adoption of projects, and changes nothing.
func New(ctx context.Context, docker, node Engine, o Options) (*Adoption, error) {
	common, err := newPlan(ctx, docker, node, o)
	if err != nil {
		return nil, err
	}
	if err := checkEngine(docker.Info); err != nil {
		return nil, err
	}
	a := &Adoption{plan: common, deployed: map[string]bool{}, images: map[string]*imageCopy{}}
	for _, p := range a.projects {
		if err := a.planProject(ctx, p); err != nil {
			return nil, err
		}
	}
	a.projects = sortProjects(a.projects)
	for _, step := range []func(context.Context) error{
		a.checkDiscards, a.planVolumes, a.listUnused, a.planNetworks, a.planIPv6, a.planRecords, a.tryDeployments,
	} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	return a, nil
}

// checkEngine refuses an engine whose files have other owners on the host than in its containers.
func checkEngine(info system.Info) error {
	for _, option := range info.SecurityOptions {
		if strings.Contains(option, "name=userns") || strings.Contains(option, "name=rootless") {
			return errors.New("this Docker Engine is rootless or uses userns-remap, so the owners of its files would not fit Skep's tasks: " +
				"stop the project, and use `skep import` and `skep deploy` instead")
		}
	}
	return nil
}

func (a *Adoption) planProject(ctx context.Context, p *project) error {
	if err := p.load(ctx, a.o.Files, p.runningServices()); err != nil {
		if errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), "variable") {
			err = fmt.Errorf("%w; if its files or variables are elsewhere, use --file and --env-file", err)
		}
		a.add(takeover.Waits, "project", p.name, "%v", err)
		return nil
	}
	a.checkStack(p)
	if len(p.adopted()) == 0 {
		a.add(takeover.Waits, "project", p.name, "no service of its files has a container that can move: start the project, "+
			"or name the right files with --file")
	}
	defined, idle := map[string]bool{}, []string(nil)
	for _, s := range p.stack.Services {
		switch defined[s.Key] = true; {
		case p.isIdle(s):
			idle = append(idle, s.Key)
		case len(p.services[s.Key]) == 0:
			a.add(takeover.Left, "service", s.Key, "it has no container: the next deployment creates it")
		default:
			if err := a.planService(ctx, p, s); err != nil {
				return err
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(p.services)) {
		switch {
		case defined[key]:
		case slices.Contains(p.stack.Inactive, compose.ServiceName(p.name, key)):
			idle = append(idle, key)
		case slices.ContainsFunc(p.services[key], (*dockerContainer).active):
			a.add(takeover.Waits, "service", key, "it runs, but is not in the files: add it to them, or stop its containers")
		default:
			a.add(takeover.Left, "service", key, "it is not in the files, and does not run")
		}
	}
	for _, key := range idle { // last, because the other services say more about a volume that they share
		if err := a.planIdle(ctx, p, key); err != nil {
			return err
		}
	}
	return nil
}

// checkStack looks at what Skep already has under the name of a project.
func (a *Adoption) checkStack(p *project) {
	a.deployed[p.name] = slices.ContainsFunc(p.onSkep, func(s swarm.Service) bool { return s.Spec.Labels[labels.Adopted] != "" })
	var active []string
	for _, c := range p.containers() {
		if c.active() {
			active = append(active, c.name())
		}
	}
	switch {
	case len(p.onSkep) > 0 && !a.deployed[p.name]:
		a.add(takeover.Waits, "project", p.name, "Skep has another stack of that name: remove it with `skep rm %s`", p.name)
	case len(p.onSkep) > 0 && len(active) > 0:
		a.add(takeover.Waits, "project", p.name, "it has moved to Skep, but its containers run on Docker again: "+
			"stop them with `docker stop %s`, and find what has started them", strings.Join(active, " "))
	}
}

func (a *Adoption) planService(ctx context.Context, p *project, s compose.Service) error {
	containers := p.services[s.Key]
	for _, c := range containers {
		image, err := a.planImage(ctx, p, s, c)
		if err != nil {
			return err
		}
		if list := differences(s.Spec, c.InspectResponse, image); len(list) > 0 {
			a.differs(p, s, strings.Join(list, ", and another "))
		}
		if ignoresPorts(c.InspectResponse) {
			a.add(takeover.Waits, "service", s.Key, "Docker ignores its ports, because its networks are internal, but Skep would publish them: "+
				"remove them from the files, and apply that with `%s`", p.upCommand(s.Key))
		}
		a.checkHealth(p, s, c)
		if err := a.planMounts(ctx, p, s, c); err != nil {
			return err
		}
	}
	if mode := s.Spec.Mode.Replicated; mode != nil && *mode.Replicas != uint64(len(containers)) {
		a.add(takeover.Waits, "service", s.Key, "it has %d containers, and the files say %d: set `scale: %[1]d`", len(containers), *mode.Replicas)
	}
	a.planFinished(p, s)
	why := "its containers stop on Docker, and no longer restart"
	if a.deployed[p.name] {
		why = "its files are deployed again, because the project has moved already"
	} else if !slices.ContainsFunc(containers, (*dockerContainer).active) {
		why = "it does not run on Docker now"
	}
	a.add(takeover.Start, "service", s.Key, "%s", why)
	return nil
}

// differs notes that a service would not get what its container has.
func (a *Adoption) differs(p *project, s compose.Service, what string) {
	a.add(takeover.Waits, "service", s.Key, "its container has another %s than the files: "+
		"correct them or their variables, or apply them with `%s`", what, p.upCommand(s.Key))
}
