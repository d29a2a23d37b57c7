package adopt

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
)

const (
	// spareSpace is what must remain free after the copies, for the images and for what the applications write meanwhile.
	spareSpace = 256 << 20
	// shortRound is the duration of a round after which little is left to copy. maxRounds bounds those before the stop.
	shortRound = 2 * time.Second
	maxRounds  = 4
)

// volumeCopy is a volume of Docker, and the one that replaces it on Skep.
type volumeCopy struct {
	name    string
	source  volume.Volume
	options *mount.VolumeOptions // of its mount in the files; may be nil
	// copies is set if its files are yet to be copied, and creates if only its definition is.
	copies, creates bool
}

// usersOf returns the containers that mount one of Docker's volumes.
func (p *plan) usersOf(name string) []*dockerContainer {
	return slices.DeleteFunc(slices.Clone(p.all), func(c *dockerContainer) bool { return !c.mounts(name) })
}

// mounts reports whether a container mounts a volume.
func (c *dockerContainer) mounts(name string) bool {
	return slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool { return m.Type == mount.TypeVolume && m.Name == name })
}

// howToMove says what to do about a container that shares something with the projects.
func (p *plan) howToMove(c *dockerContainer) string {
	if other := c.label(projectLabel); other != "" && !slices.Contains(p.o.Projects, other) {
		return "move both together, by adding --project " + other
	}
	return fmt.Sprintf("stop it with `docker update --restart=no %s && docker stop %[1]s`", c.name())
}

func (a *Adoption) planVolumes(ctx context.Context) error {
	var needed, free int64
	for _, v := range a.volumes {
		for _, c := range a.usersOf(v.source.Name) {
			if c.mayRun() && !a.moves(c) {
				a.add(takeover.Waits, "volume", v.name, "container %s uses it too: %s", c.name(), a.howToMove(c))
			}
		}
		here, err := a.node.API.VolumeInspect(ctx, v.name, client.VolumeInspectOptions{})
		if err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("look for volume %s on Skep: %w", v.name, err)
		}
		if v.source.Driver != "local" || v.source.Options["device"] != "" {
			a.planForeign(v, here.Volume)
			continue
		}
		if a.isCurrent(here.Volume, v.source.Name) {
			a.add(takeover.There, "volume", v.name, "")
			continue
		}
		found, err := a.skep.ImportVolume(ctx, a.importStep(skepclient.ImportInspect, v.source.Name, v.name))
		if err != nil {
			return fmt.Errorf("look at volume %s: %w", v.name, err)
		}
		a.planCopy(v, found)
		needed, free = needed+max(0, found.Size-found.Staged), found.Free
	}
	if needed > 0 && needed+spareSpace > free {
		a.add(takeover.Waits, "disk", a.node.Info.DockerRootDir, "the copies need %s, and only %s are free: Docker keeps its data too",
			units.HumanSize(float64(needed+spareSpace)), units.HumanSize(float64(free)))
	}
	return nil
}

func (a *Adoption) planCopy(v *volumeCopy, found *skepclient.VolumeImportResult) {
	why := units.HumanSizeWithPrecision(float64(found.Size), 3)
	if takeover.IsAnonymous(v.source.Name) {
		why += ", from an anonymous volume"
		a.warnOfEdit(v.name)
	}
	switch {
	case found.Obstacle != "":
		a.add(takeover.Waits, "volume", v.name, "Skep has one of that name: %s", found.Obstacle)
		return
	case found.Mounted && !a.o.ReplaceVolumes:
		a.add(takeover.Waits, "volume", v.name, "Skep has one of that name, to which its tasks may have written: --replace-volumes deletes it")
		return
	case found.Mounted:
		why += ", which DELETES the data that Skep has under that name"
	case slices.ContainsFunc(a.usersOf(v.source.Name), (*dockerContainer).active):
		why += ", while it is in use"
	}
	v.copies = true
	a.add(takeover.Copy, "volume", v.name, "%s", why)
}

// warnOfEdit is for a volume that has a name in the files, and none on Docker.
func (p *plan) warnOfEdit(name string) {
	p.add(takeover.Yours, "volume", name, "it is anonymous on Docker: remove its name from the files before any `docker compose up`, "+
		"which would mount an empty volume")
}

// listUnused lists the volumes of the projects that no container brings along.
func (a *Adoption) listUnused(ctx context.Context) error {
	list, err := a.docker.API.VolumeList(ctx, client.VolumeListOptions{})
	if err != nil {
		return fmt.Errorf("list Docker's volumes: %w", err)
	}
	for _, v := range list.Items {
		i := slices.IndexFunc(a.projects, func(p *project) bool { return p.name == v.Labels[projectLabel] && p.stack != nil })
		planned := slices.ContainsFunc(a.volumes, func(c *volumeCopy) bool { return c.source.Name == v.Name })
		if i >= 0 && !a.deployed[a.projects[i].name] && !planned && !takeover.IsAnonymous(v.Name) {
			a.add(takeover.Left, "volume", v.Name, "no container that moves has it, so it would be empty on Skep: "+
				"to bring it along, create its service with `%s`", a.projects[i].composeCommand("up", "--no-start", "--no-deps", "SERVICE"))
		}
	}
	return nil
}

// planForeign plans a volume whose data is not in Docker's data root. Both engines mount the same data.
func (a *Adoption) planForeign(v *volumeCopy, here volume.Volume) {
	if here.Name != "" && (here.Driver != v.source.Driver || here.Options["device"] != v.source.Options["device"]) {
		a.add(takeover.Waits, "volume", v.name, "Skep has one of that name with other data: remove it with `skep volume rm %s`", v.name)
		return
	}
	if v.source.Driver != "local" && !slices.Contains(a.node.Info.Plugins.Volume, v.source.Driver) &&
		!slices.Contains(a.node.Info.Plugins.Volume, v.source.Driver+":latest") {
		a.add(takeover.Waits, "volume", v.name, "it comes from the plugin %s: install that with `skep plugin install`", v.source.Driver)
		return
	}
	v.creates = here.Name == ""
	a.add(keep, "volume", v.name, "its data is outside Docker's data root, and stays there")
}

// isCurrent reports whether Skep's volume is a copy that was made after the last container on Docker's had stopped.
func (p *plan) isCurrent(here volume.Volume, source string) bool {
	text, _, _ := strings.Cut(here.Labels[labels.Import], " ")
	copied, err := time.Parse(time.RFC3339Nano, text)
	if err != nil || here.Labels[labels.ImportSource] != source {
		return false
	}
	ranSince := func(c *dockerContainer) bool {
		return c.active() || timeOf(c.State.StartedAt).After(copied) || timeOf(c.Created).After(copied) // its predecessor may have run
	}
	return !slices.ContainsFunc(p.usersOf(source), ranSince)
}

// copyBulk creates the volumes that need no copy, and copies the others until a round is short.
func (a *Adoption) copyBulk(ctx context.Context) error {
	var steps []skepclient.VolumeImport
	for _, v := range a.volumes {
		if v.copies {
			steps = append(steps, a.importStep(skepclient.ImportCopy, v.source.Name, v.name))
		} else if v.creates {
			o := client.VolumeCreateOptions{Name: v.name, Driver: v.source.Driver, DriverOpts: v.source.Options, Labels: v.labels()}
			if _, err := a.node.API.VolumeCreate(ctx, o); err != nil {
				return fmt.Errorf("create volume %s: %w", v.name, err)
			}
		}
	}
	return a.runRounds(ctx, steps)
}

// runRounds repeats the steps that copy volumes, until that takes little time.
func (p *plan) runRounds(ctx context.Context, steps []skepclient.VolumeImport) error {
	for round := range maxRounds {
		began := time.Now()
		for _, step := range steps {
			p.o.Progress("volume %s: copying, round %d", step.Volume, round+1)
			if _, err := p.skep.ImportVolume(ctx, step); err != nil {
				return err
			}
			if round == 0 {
				p.o.Say("copied the bulk of volume %s", step.Volume)
			}
		}
		if time.Since(began) < shortRound {
			break
		}
	}
	return nil
}

// labels returns the labels that a task would give the volume.
func (v *volumeCopy) labels() map[string]string {
	all := map[string]string{}
	if v.options != nil {
		maps.Copy(all, v.options.Labels)
	}
	return all
}

// installVolumes copies the last changes, and makes the copies volumes. The containers must have stopped.
func (a *Adoption) installVolumes(ctx context.Context) error {
	for _, v := range a.volumes {
		if !v.copies {
			continue
		}
		step := a.importStep(skepclient.ImportInstall, v.source.Name, v.name)
		step.Labels, step.Replace = v.labels(), a.o.ReplaceVolumes
		step.Labels[labels.Import] = time.Now().UTC().Format(time.RFC3339Nano) + " " + a.docker.Info.Name
		step.Labels[labels.ImportSource] = v.source.Name
		if _, err := a.skep.ImportVolume(ctx, step); err != nil {
			return err
		}
		a.o.Say("copied the last changes of volume %s", v.name)
	}
	return nil
}
