package adopt

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
)

// Return is the planned move of adopted projects back to Docker.
type Return struct {
	plan

	// volumes are the steps that copy the volumes to which Skep's tasks may have written.
	volumes []skepclient.VolumeImport
}

// NewReturn plans the rollback, and changes nothing. With discard, Docker keeps the data that it has, and node may be the
// zero Engine.
func NewReturn(ctx context.Context, docker, node Engine, o Options, discard bool) (*Return, error) {
	common, err := newPlan(ctx, docker, node, o)
	if err != nil {
		return nil, err
	}
	r := &Return{plan: common}
	for _, p := range r.projects {
		if err := r.load(ctx, p); err != nil {
			r.add(takeover.Waits, "project", p.name, "%v; its files say which containers to start, so name them with --file and --env-file", err)
			continue
		}
		if err := r.planStack(ctx, p); err != nil {
			return nil, err
		}
		if err := r.planVolumes(ctx, p, discard); err != nil {
			return nil, err
		}
		for _, c := range p.containers() {
			if r.starts(p, c) {
				r.add(takeover.Start, "container", c.name(), "on Docker")
			} else if !p.adopts(c.label(serviceLabel)) {
				r.add(takeover.Left, "container", c.name(), "its service has not moved, so it is not started")
			}
		}
	}
	r.projects = sortProjects(r.projects)
	return r, nil
}

// load reads the files of a project. Without the record of the import, a service of a profile has moved if the import has
// turned off its restart policy.
func (r *Return) load(ctx context.Context, p *project) error {
	if p.record != nil || p.load(ctx, r.o.Files, slices.Sorted(maps.Keys(p.services))) != nil {
		return p.load(ctx, r.o.Files, p.runningServices())
	}
	for _, s := range p.stack.Services {
		restarts := s.Restart == string(container.RestartPolicyAlways) || s.Restart == string(container.RestartPolicyUnlessStopped)
		if containers := p.services[s.Key]; restarts && len(containers) > 0 && containers[0].HostConfig.RestartPolicy.IsNone() {
			p.running[s.Key] = true
		}
	}
	return nil
}

func (r *Return) planStack(ctx context.Context, p *project) error {
	if r.skep == nil {
		if slices.ContainsFunc(p.containers(), (*dockerContainer).writesHostFiles) && skepHasContainers() {
			r.add(takeover.Waits, "stack", p.name, "Skep's daemon is down, but its tasks may still write to the bind mounts: run `skep down`")
		}
		r.add(takeover.Yours, "stack", p.name, "Skep's daemon is down, and will run the stack again: run `skep rm %s` when it is back", p.name)
		return nil
	}
	adopted := false
	for _, s := range p.onSkep {
		adopted = adopted || s.Spec.Labels[labels.Adopted] != ""
		why := "it is removed from Skep"
		switch {
		case !p.hasService(s.Spec.Name):
			why += ", and Docker has no container of it"
		case s.Spec.Labels[labels.AdoptedImage] == "":
			why += "; Docker has an OLDER IMAGE, which may be unable to read its data"
		}
		r.add(takeover.Stop, "service", s.Spec.Name, "%s", why)
	}
	if len(p.onSkep) > 0 && !adopted {
		r.add(takeover.Waits, "stack", p.name, "it was not adopted from this project: remove it with `skep rm %s`, if it is to go", p.name)
	}
	return r.checkNeighbors(ctx, p.onSkep)
}

// checkNeighbors finds the services that stay on Skep, and share a volume or a network with those that leave.
func (r *Return) checkNeighbors(ctx context.Context, leaving []swarm.Service) error {
	all, err := r.node.API.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return fmt.Errorf("list Skep's services: %w", err)
	}
	for _, other := range all.Items {
		stack := other.Spec.Labels[stackname.Label]
		if slices.Contains(r.o.Projects, stack) {
			continue
		}
		for _, s := range leaving {
			volume := overlap(takeover.VolumesOf(&s), takeover.VolumesOf(&other))
			network := overlap(networksOf(s), networksOf(other))
			switch {
			case (volume || network) && other.Spec.Labels[labels.Adopted] != "":
				r.add(takeover.Waits, "stack", stack, "it shares a volume or a network with the project: add --project %s", stack)
			case volume:
				r.add(takeover.Waits, "service", other.Spec.Name, "it uses a volume of %s: remove it, or that mount", s.Spec.Name)
			case network:
				r.add(takeover.Yours, "service", other.Spec.Name, "it stays on Skep, and no longer reaches %s", s.Spec.Name)
			}
		}
	}
	return nil
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

// networksOf returns the IDs of a service's overlay networks, other than the ingress network.
func networksOf(s swarm.Service) (ids []string) {
	for _, n := range s.Spec.TaskTemplate.Networks {
		if len(n.Aliases) > 0 { // the host's network has none
			ids = append(ids, n.Target)
		}
	}
	return ids
}

// writesHostFiles reports whether a container can write to files that tasks of Skep share with it.
func (c *dockerContainer) writesHostFiles() bool {
	return slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool {
		return m.RW && (m.Type == mount.TypeBind && hostpath.MayHoldData(m.Source) || m.Type == mount.TypeVolume && m.Driver != "local")
	})
}

// skepHasContainers reports whether containers of Skep run on this host, which they do without its daemon.
func skepHasContainers() bool {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		line, _ := os.ReadFile(file) // a process may have ended
		program, _, _ := strings.Cut(string(line), "\x00")
		return filepath.Base(program) == "containerd-shim-skep-v1"
	})
}

// planVolumes finds the volumes of Skep that have replaced those of a project's containers.
func (r *Return) planVolumes(ctx context.Context, p *project, discard bool) error {
	if r.skep == nil {
		return nil
	}
	list, err := r.node.API.VolumeList(ctx, client.VolumeListOptions{})
	if err != nil {
		return fmt.Errorf("list Skep's volumes: %w", err)
	}
	homes, err := r.homes(ctx, p)
	if err != nil {
		return err
	}
	var known []string
	for _, c := range p.containers() {
		for _, m := range c.Mounts {
			if m.Type != mount.TypeVolume {
				continue
			}
			name := replacementOf(p, c, m, list.Items)
			if home := homes[name]; home != "" && !discard {
				r.add(takeover.Waits, "volume", name, "it is on node %s now: bring it here with `skep volume move`", home)
			} else if err := r.planVolume(ctx, m.Name, name, list.Items, discard); err != nil {
				return err
			}
			known = append(known, name)
		}
	}
	for _, v := range list.Items {
		if v.Labels[stackname.Label] == p.name && !slices.Contains(known, v.Name) && !takeover.IsAnonymous(v.Name) {
			r.add(takeover.Left, "volume", v.Name, "it stays on Skep, because no container of Docker mounts it")
		}
	}
	return nil
}

// homes returns the names of the other nodes that have volumes of a project, by volume.
func (r *Return) homes(ctx context.Context, p *project) (map[string]string, error) {
	records, err := r.skep.ListVolumes(ctx, "")
	if err != nil {
		return nil, fmt.Errorf("find the nodes of Skep's volumes: %w", err)
	}
	homes := map[string]string{}
	for _, slot := range records.GetSlots() {
		current := slot.GetCurrent()
		if !strings.HasPrefix(slot.GetService(), p.name+"_") || current.GetNodeId() == r.node.Info.Swarm.NodeID {
			continue
		}
		for _, v := range current.GetVolumes() {
			homes[v.GetName()] = current.GetHostname()
		}
	}
	return homes, nil
}

// replacementOf returns the name that a volume of a container has on Skep.
func replacementOf(p *project, c *dockerContainer, m container.MountPoint, volumes []volume.Volume) string {
	if i := slices.IndexFunc(volumes, func(v volume.Volume) bool { return v.Labels[labels.ImportSource] == m.Name }); i >= 0 {
		return volumes[i].Name
	}
	for _, s := range p.adopted() { // it may have been moved or restored since
		for _, listed := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if s.Key == c.label(serviceLabel) && takeover.IsAnonymous(m.Name) && listed.Target == m.Destination && listed.Source != "" {
				return listed.Source
			}
		}
	}
	return m.Name
}

func (r *Return) planVolume(ctx context.Context, source, name string, volumes []volume.Volume, discard bool) error {
	i := slices.IndexFunc(volumes, func(v volume.Volume) bool { return v.Name == name })
	planned := slices.ContainsFunc(r.volumes, func(step skepclient.VolumeImport) bool { return step.Volume == name })
	if i < 0 || planned || volumes[i].Driver != "local" || volumes[i].Options["device"] != "" {
		return nil
	}
	found, err := r.skep.ImportVolume(ctx, skepclient.VolumeImport{Action: skepclient.ImportInspect, Volume: name})
	if err != nil {
		return fmt.Errorf("look at volume %s: %w", name, err)
	}
	writer, current := slices.IndexFunc(r.usersOf(source), (*dockerContainer).active), r.isCurrent(volumes[i], source)
	if takeover.IsAnonymous(source) {
		r.warnOfEdit(name)
	}
	why := "to Docker, whose former data is kept beside it"
	switch {
	case !found.Mounted && !r.hasStack(): // otherwise a task may yet mount it
	case discard:
		r.add(takeover.Left, "volume", name, "what was written on Skep stays there, and Docker does not get it")
	case !current && !r.hasStack():
		r.add(takeover.Left, "volume", name, "Skep's volume of that name stays there, because Docker has used its own since")
	case writer >= 0:
		r.add(takeover.Waits, "volume", name, "container %s uses Docker's copy: stop it, or keep that data with --discard-changes",
			r.usersOf(source)[writer].name())
	default:
		if !current && volumes[i].Labels[labels.ImportSource] != "" {
			why += "; a container of Docker HAS USED that data since the move"
		}
		r.volumes = append(r.volumes, r.importStep(skepclient.ImportCopyBack, source, name))
		r.add(takeover.Copy, "volume", name, "%s", why)
	}
	return nil
}

// hasStack reports whether the plan removes services from Skep.
func (r *Return) hasStack() bool {
	return slices.ContainsFunc(r.Steps, func(s takeover.Step) bool { return s.State == takeover.Stop })
}

// starts reports whether a container is to run again. A job has done its work.
func (r *Return) starts(p *project, c *dockerContainer) bool {
	key := c.label(serviceLabel)
	policy := p.restartPolicy(key)
	hasEnded := p.completed(c) || len(p.record.GetRunningServices()) > 0 && !p.running[key] && c.State.Status == container.StateExited
	return p.adopts(key) && !p.awaitsEnd(key) && (!hasEnded || policy.IsAlways() || policy.IsUnlessStopped())
}
