package adopt

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file matches the mounts of a container with those of its service, by their targets.

// socket returns the path of the Skep node's socket.
func (a *Adoption) socket() string { return strings.TrimPrefix(a.node.API.DaemonHost(), "unix://") }

// fileTargets returns where a task gets its secrets and configs, which Compose mounts from their files.
func fileTargets(task *swarm.ContainerSpec) (targets []string) {
	add := func(dir, name string) {
		if !path.IsAbs(name) {
			name = path.Join(dir, name)
		}
		targets = append(targets, name)
	}
	for _, s := range task.Secrets {
		add("/run/secrets", s.File.Name)
	}
	for _, c := range task.Configs {
		if c.File != nil {
			add("/", c.File.Name)
		}
	}
	return targets
}

func (a *Adoption) planMounts(ctx context.Context, p *project, s compose.Service, c *dockerContainer) error {
	task := s.Spec.TaskTemplate.ContainerSpec
	wanted := map[string]mount.Mount{}
	for _, m := range task.Mounts {
		wanted[path.Clean(m.Target)] = m
	}
	byTarget := func(x, y container.MountPoint) int { return cmp.Compare(x.Destination, y.Destination) }
	for _, have := range slices.SortedFunc(slices.Values(c.Mounts), byTarget) {
		want, listed := wanted[have.Destination]
		delete(wanted, have.Destination)
		var err error
		switch unnamed := !listed || want.Type == mount.TypeVolume && want.Source == ""; {
		case have.Type == mount.TypeVolume && takeover.IsAnonymous(have.Name) && unnamed:
			err = a.planAnonymous(ctx, p, s, have)
		case !listed && (have.Type == mount.TypeTmpfs || slices.Contains(fileTargets(task), have.Destination)):
		case have.Type != want.Type || have.RW == want.ReadOnly && have.Type != mount.TypeTmpfs:
			a.differs(p, s, "mount at "+have.Destination)
		case have.Type == mount.TypeVolume:
			err = a.matchVolume(ctx, p, s, have, want)
		case have.Type == mount.TypeBind:
			a.planBind(p, s, have, want)
		}
		if err != nil {
			return err
		}
	}
	for _, m := range task.Mounts {
		if _, unmatched := wanted[path.Clean(m.Target)]; unmatched && m.Type != mount.TypeTmpfs {
			a.differs(p, s, "mount at "+m.Target)
		}
	}
	return nil
}

func (a *Adoption) planBind(p *project, s compose.Service, have container.MountPoint, want mount.Mount) {
	switch {
	case hostpath.IsDockerSocket(have.Source) && (hostpath.IsDockerSocket(want.Source) || want.Source == a.socket()):
		a.add(takeover.Copy, "socket", s.Key, "it gets %s in place of Docker's socket, also at later deployments", a.socket())
	case path.Clean(have.Source) != path.Clean(want.Source):
		a.differs(p, s, "source of the mount at "+have.Destination)
	case have.RW && hostpath.MayHoldData(have.Source):
		a.add(keep, "path", have.Source, "it stays a bind mount: both engines use these same files, and only a target with --all backs them up")
	}
}

// planAnonymous handles a volume that Compose hands from one container to the next, whereas each task gets a new one.
func (a *Adoption) planAnonymous(ctx context.Context, p *project, s compose.Service, have container.MountPoint) error {
	id := s.Key + ":" + have.Destination
	if a.deployed[p.name] {
		return nil
	}
	if slices.Contains(a.o.Discard, id) {
		a.add(takeover.Left, "volume", id, "its files stay on Docker, as --discard says")
		return nil
	}
	found, err := a.skep.ImportVolume(ctx, a.importStep(skepclient.ImportInspect, have.Name, ""))
	if err != nil {
		return fmt.Errorf("look at the anonymous volume of %s: %w", id, err)
	}
	state := "with files"
	if found.Files == 0 {
		state = "that is empty, but may get files when the container stops" // as that of Redis does
	}
	name := s.Key + "-" + path.Base(have.Destination)
	a.add(takeover.Waits, "service", s.Key, "%s is an anonymous volume %s: add `%s:%[1]s` to its volumes and declare %[3]s "+
		"below the top-level volumes, without running Compose, or pass --discard %s", have.Destination, state, name, id)
	return nil
}

// checkDiscards refuses a value of --discard that names no anonymous volume.
func (a *Adoption) checkDiscards(context.Context) error {
	for _, id := range a.o.Discard {
		key, target, _ := strings.Cut(id, ":")
		matches := func(c *dockerContainer) bool {
			return a.moves(c) && c.label(serviceLabel) == key &&
				slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool { return m.Destination == target && takeover.IsAnonymous(m.Name) })
		}
		if !slices.ContainsFunc(a.all, matches) {
			return fmt.Errorf("--discard %s names no anonymous volume: write SERVICE:PATH, as the plan does", id)
		}
	}
	return nil
}

// matchVolume plans to give a service's volume the data of the one that its container has there.
func (a *Adoption) matchVolume(ctx context.Context, p *project, s compose.Service, have container.MountPoint, want mount.Mount) error {
	if have.Name != want.Source && !takeover.IsAnonymous(have.Name) {
		a.differs(p, s, "volume at "+have.Destination)
		return nil
	}
	if i := slices.IndexFunc(a.volumes, func(v *volumeCopy) bool { return v.name == want.Source }); i >= 0 {
		if a.volumes[i].source.Name != have.Name {
			a.add(takeover.Waits, "volume", want.Source, "it would replace several volumes of Docker, whose files cannot be merged: "+
				"give each its own name")
		}
		return nil
	}
	if a.deployed[p.name] {
		return nil
	}
	source, err := a.docker.API.VolumeInspect(ctx, have.Name, client.VolumeInspectOptions{})
	if err != nil {
		return fmt.Errorf("inspect Docker's volume %s: %w", have.Name, err)
	}
	a.volumes = append(a.volumes, &volumeCopy{name: want.Source, source: source.Volume, options: want.VolumeOptions})
	return nil
}

// planIdleVolumes plans to copy the project's named volumes that a container of an idle service has.
func (a *Adoption) planIdleVolumes(ctx context.Context, p *project, c *dockerContainer) error {
	for _, m := range c.Mounts {
		isPlanned := slices.ContainsFunc(a.volumes, func(v *volumeCopy) bool { return v.source.Name == m.Name || v.name == m.Name })
		if m.Type != mount.TypeVolume || takeover.IsAnonymous(m.Name) || isPlanned || a.deployed[p.name] {
			continue
		}
		source, err := a.docker.API.VolumeInspect(ctx, m.Name, client.VolumeInspectOptions{})
		if err != nil {
			return fmt.Errorf("inspect Docker's volume %s: %w", m.Name, err)
		}
		if source.Volume.Labels[projectLabel] == p.name {
			options := &mount.VolumeOptions{Labels: map[string]string{stackname.Label: p.name}}
			a.volumes = append(a.volumes, &volumeCopy{name: m.Name, source: source.Volume, options: options})
		}
	}
	return nil
}
