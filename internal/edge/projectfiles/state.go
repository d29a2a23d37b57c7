package projectfiles

import (
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/hostpath"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// State is what the swarm has of a stack.
type State struct {
	// Services are the deployed services of the stack.
	Services []swarm.Service
	// Volumes has the names of the volumes that tasks have used.
	Volumes map[string]bool
	// Sources has the paths in the project of the generated configs and secrets, by their names.
	Sources map[string]string
	// Unusable has the sources of deployed bind mounts that no node has, and with which no task has run.
	Unusable map[string]bool
	// OnNode has the sources that a node has, and KeepOnNode keeps all of them as bind mounts.
	OnNode     map[string]bool
	KeepOnNode bool
}

func containerOf(spec swarm.ServiceSpec) *swarm.ContainerSpec {
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		return c
	}
	return new(swarm.ContainerSpec)
}

// BoundAt returns the path of the host at which a deployed service binds a relative source, or "". It differs from the
// source if the service was deployed from another checkout.
func (s State) BoundAt(b compose.Bind) string {
	tail := strings.TrimPrefix(path.Join("/", b.Path), "/~")
	for _, service := range s.Services {
		for _, m := range containerOf(service.Spec).Mounts {
			if m.Type != mount.TypeBind || s.Unusable[m.Source] {
				continue
			}
			source := path.Clean(m.Source)
			otherCheckout := m.Target == b.Target && strings.HasSuffix(source, strings.TrimSuffix(tail, "/"))
			if source == filepath.Clean(b.Source) || otherCheckout {
				return m.Source
			}
		}
	}
	return ""
}

// users returns the deployed services that mount a volume.
func (s State) users(volume string) []swarm.Service {
	return slices.DeleteFunc(slices.Clone(s.Services), func(service swarm.Service) bool { return !mounts(service.Spec, volume) })
}

func mounts(spec swarm.ServiceSpec, volume string) bool {
	return slices.ContainsFunc(containerOf(spec).Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeVolume && m.Source == volume })
}

// exists reports whether a volume may hold data. The swarm does not record those of global services.
func (s State) exists(volume string) bool {
	return s.Volumes[volume] || slices.ContainsFunc(s.users(volume), func(service swarm.Service) bool {
		return service.Spec.Mode.Global != nil || service.Spec.Mode.GlobalJob != nil
	})
}

// spareSuffix ends the targets of a seed that was made when its volume already existed.
// A node uses it only if the volume is gone.
const spareSuffix = ".spare"

// spareSeed reports whether the seed of a volume is, or will be, younger than the volume.
func (s State) spareSeed(volume string) bool {
	targets := s.seedTargets(volume)
	return s.exists(volume) && (len(targets) == 0 || strings.HasSuffix(targets[0], spareSuffix))
}

func (s State) seedParts(volume string) int { return len(s.seedTargets(volume)) }

// seedTargets returns the targets of the seed that the deployed services have for a volume.
func (s State) seedTargets(volume string) (targets []string) {
	for _, service := range s.users(volume) {
		for _, r := range containerOf(service.Spec).Secrets {
			if r.File != nil && hostpath.Within(path.Join(volumespec.SeedDir, volume), r.File.Name) {
				targets = append(targets, r.File.Name)
			}
		}
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}

// copied reports whether a deployed service has read-only copies of the files at a path.
func (s State) copied(source string) bool {
	below := func(name string) bool { return s.Sources[name] != "" && hostpath.Within(source, s.Sources[name]) }
	return slices.ContainsFunc(s.Services, func(service swarm.Service) bool {
		c := containerOf(service.Spec)
		return slices.ContainsFunc(c.Configs, func(r *swarm.ConfigReference) bool { return below(r.ConfigName) }) ||
			slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return below(r.SecretName) })
	})
}

// declares reports whether the compose files mount a named volume themselves.
func declares(stack *compose.Stack, volume string) bool {
	return slices.ContainsFunc(stack.Services, func(s compose.Service) bool { return mounts(s.Spec, volume) })
}

// HasVolume reports whether an earlier deployment left a volume for a path of the project.
func (s State) HasVolume(stack *compose.Stack, source string) bool {
	name := Name(stack.Name, source)
	return s.exists(name) && !declares(stack, name)
}
