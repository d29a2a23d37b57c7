package takeover

import (
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
)

// serviceLabel is the label that Docker sets on task containers.
const serviceLabel = "com.docker.swarm.service.name"

// user is a running container that uses a volume, or its service.
type user struct {
	name    string
	service bool
	project string // of Compose, or ""
}

// users returns the containers of an engine that currently use a volume.
func (s *Side) users(volume string) (out []user) {
	for _, c := range s.containers {
		if !isActive(c) || !hasVolume(c, volume) {
			continue
		}
		if service := c.Labels[serviceLabel]; service != "" {
			out = append(out, user{name: service, service: true})
		} else {
			out = append(out, user{name: containerName(c), project: c.Labels[projectLabel]})
		}
	}
	return out
}

// usedSince returns a container that runs on a volume, or has started on it since a time; otherwise "".
func (s *Side) usedSince(volume string, since time.Time) string {
	for _, c := range s.containers {
		if hasVolume(c, volume) && (isActive(c) || s.details[c.ID].started.After(since)) {
			return containerName(c)
		}
	}
	return ""
}

func isActive(c container.Summary) bool {
	return c.State == container.StateRunning || c.State == container.StatePaused || c.State == container.StateRestarting
}

func hasVolume(c container.Summary, volume string) bool {
	return slices.ContainsFunc(c.Mounts, func(p container.MountPoint) bool { return p.Type == mount.TypeVolume && p.Name == volume })
}

func containerName(c container.Summary) string {
	if len(c.Names) == 0 {
		return c.ID
	}
	return strings.TrimPrefix(c.Names[0], "/")
}
