package takeover

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/printable"
)

// projectLabel is the label that Compose sets on containers.
const projectLabel = "com.docker.compose.project"

func projectAdvice(project string) string {
	return "`" + printable.Command("skep", "import", "--project", project) + "` moves its Compose project"
}

// containers lists the Compose projects and the standalone containers, which stay on the source.
func (m *Move) containers() (steps []Step) {
	projects := map[string]bool{}
	for _, c := range m.from.containers {
		switch project := c.Labels[projectLabel]; {
		case isHelper(c), c.Labels[serviceLabel] != "":
		case project != "":
			projects[project] = true
		default:
			s := Step{Kind: "container", Name: containerName(c), State: Left, Why: "it belongs to no service: recreate it on Skep if you need it"}
			if m.from.details[c.ID].restarts {
				s.Why += "; Docker restarts it after a reboot, even if it is stopped: prevent that with `" +
					m.from.command("update", "--restart=no", s.Name) + "`"
			}
			steps = append(steps, s)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(projects)) {
		steps = append(steps, Step{Kind: "project", Name: name, State: Left, Why: projectAdvice(name)})
	}
	return steps
}

// otherHosts lists the nodes whose containers and files this engine cannot see.
func (m *Move) otherHosts() (steps []Step) {
	for _, n := range m.from.nodes {
		if n.ID != m.from.Info.Swarm.NodeID {
			steps = append(steps, Step{
				Kind: "node", Name: n.Description.Hostname, State: Unchecked,
				Why: "its volumes, images and containers: run `skep import` there before the services stop, which deletes their anonymous volumes",
			})
		}
	}
	return steps
}

// anonymousVolumes lists those that may have files. Docker deletes the anonymous volumes of a task that a takeover
// stops, unless another container mounts them: keep are the steps that see to that.
func (m *Move) anonymousVolumes(ctx context.Context, decisions []*decision) (keep, left []Step) {
	var unused []string
	for _, v := range m.from.volumes {
		if !IsAnonymous(v.Name) {
			continue
		}
		c, path := m.from.owner(v.Name)
		if c == nil {
			unused = append(unused, v.Name[:12])
			continue
		}
		if m.from.isEmpty(ctx, c.ID, path) {
			continue
		}
		s := Step{Kind: "anonymous volume", Name: v.Name, State: Left, Why: "the files at " + path + " in container " + containerName(*c)}
		switch service := c.Labels[serviceLabel]; {
		case isHelper(*c):
			s.Why = "the files of a task that was stopped, which container " + containerName(*c) + " keeps on Docker"
		case slices.ContainsFunc(decisions, func(f *decision) bool { return f.stop && f.s.Spec.Name == service }):
			s.Why += " stay on Docker, and no new task gets them: copy them into a named volume if you need them"
			s.do = func(ctx context.Context) error {
				_, err := m.makeHelper(ctx, v.Name, volumeMount(v.Name, inside))
				return err
			}
			keep = append(keep, s)
			continue
		case service != "":
			s.Why += ", which Docker deletes with the task: copy them into a named volume if you need them"
		case c.Labels[projectLabel] != "":
			s.Why += ": " + projectAdvice(c.Labels[projectLabel])
		default:
			s.Why += ": copy them into a named volume if you need them"
		}
		left = append(left, s)
	}
	if n := len(unused); n > 0 {
		left = append(left, Step{
			Kind: "anonymous volume", Name: strings.Join(unused[:min(n, 3)], ","), State: Left,
			Why: fmt.Sprintf("%d in all that no container uses, and that may have files", n),
		})
	}
	return keep, left
}

// owner returns a container that mounts a volume, and where. It is the helper if there is one.
func (s *Side) owner(volume string) (owner *container.Summary, path string) {
	for i, c := range s.containers {
		for _, p := range c.Mounts {
			if p.Type == mount.TypeVolume && p.Name == volume && (owner == nil || isHelper(c)) {
				owner, path = &s.containers[i], p.Destination
			}
		}
	}
	return owner, path
}

// isEmpty reports whether a directory of a container is known to have only directories.
func (s *Side) isEmpty(ctx context.Context, id, path string) bool {
	data, err := s.API.CopyFromContainer(ctx, id, client.CopyFromContainerOptions{SourcePath: path + "/."})
	if err != nil {
		return false
	}
	defer data.Content.Close() //nolint:errcheck // only read
	for archive := tar.NewReader(data.Content); ; {
		if h, err := archive.Next(); err != nil || h.Typeflag != tar.TypeDir {
			return errors.Is(err, io.EOF)
		}
	}
}
