package projectfiles

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// State is what the swarm has of a stack, and how it is being deployed.
type State struct {
	// Services are the deployed services of the stack.
	Services []swarm.Service
	// Volumes has the names of the volumes that tasks have used.
	Volumes map[string]bool
	// Unused has those with a copy that no task has used, as after `skep volume restore --as`. No files are added to it.
	Unused map[string]bool
	// Records has the initial files of volumes, by their names.
	Records map[string]*skepv1.ProjectVolume
	// Configs and Secrets have the paths in the project of the generated objects, by their names.
	Configs, Secrets map[string]string
	// FormerVersions has the IDs of those that a newer version has replaced.
	FormerVersions map[string]bool
	// Unusable has the sources of deployed bind mounts that no node has, and with which no task has run.
	Unusable map[string]bool
	// OnNode has the sources that a node has, and KeepOnNode keeps all of them as bind mounts.
	OnNode     map[string]bool
	KeepOnNode bool
	// FormerBinds are the sources that a removed stack has bound. Its data directories stay bind mounts.
	FormerBinds []string

	// GetsData is set if the deployment restores backups into new volumes.
	GetsData bool

	Checkout Checkout
	// LeftOut are the keys of the services that the deployment does not change.
	LeftOut []string

	// HasSecrets reports whether the swarm has these secrets with the same values.
	HasSecrets func([]swarm.SecretSpec) (bool, error)
	// List describes what a volume has at a path. It returns nil if it cannot find out.
	List func(volume, path string, options client.ListingOptions) *skepv1.VolumeListing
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

// mountsOf returns the mounts of a volume by the deployed services.
func (s State) mountsOf(volume string) (list []mount.Mount) {
	for _, service := range s.Services {
		list = append(list, containerOf(service.Spec).Mounts...)
	}
	return slices.DeleteFunc(list, func(m mount.Mount) bool { return m.Type != mount.TypeVolume || m.Source != volume })
}

func subpathOf(m mount.Mount) string {
	if m.VolumeOptions == nil {
		return ""
	}
	return m.VolumeOptions.Subpath
}

func (s State) mountsSubpath(volume, subpath string) bool {
	return slices.ContainsFunc(s.mountsOf(volume), func(m mount.Mount) bool { return subpathOf(m) == subpath })
}

// onlyRead reports whether deployed services mount a volume, and none may write to it.
func (s State) onlyRead(volume string) bool {
	list := s.mountsOf(volume)
	return len(list) > 0 && !slices.ContainsFunc(list, func(m mount.Mount) bool { return !m.ReadOnly })
}

// container returns the container of a deployed service, which is empty if there is none.
func (s State) container(service string) *swarm.ContainerSpec {
	for _, deployed := range s.Services {
		if deployed.Spec.Name == service {
			return containerOf(deployed.Spec)
		}
	}
	return new(swarm.ContainerSpec)
}

// mountAt returns what a deployed service mounts at a target, or the zero value.
func (s State) mountAt(service, target string) mount.Mount {
	for _, m := range s.container(service).Mounts {
		if path.Clean(m.Target) == path.Clean(target) {
			return m
		}
	}
	return mount.Mount{}
}

// specOf returns the spec of the service with a key.
func specOf(stack *compose.Stack, key string) swarm.ServiceSpec {
	return stack.Services[slices.IndexFunc(stack.Services, func(s compose.Service) bool { return s.Key == key })].Spec
}

func isGlobal(spec swarm.ServiceSpec) bool {
	return spec.Mode.Global != nil || spec.Mode.GlobalJob != nil
}

// exists reports whether a volume may hold data. The swarm does not track the copies of global services.
func (s State) exists(volume string) bool {
	return s.Volumes[volume] || s.Records[volume].GetGlobal() ||
		slices.ContainsFunc(s.users(volume), func(service swarm.Service) bool { return isGlobal(service.Spec) })
}

// isLegacy reports whether the files with which an existing volume was filled are unknown, as for one of Skep 1.0.
func (s State) isLegacy(volume string) bool {
	return s.Records[volume] == nil || s.Records[volume].GetLegacy()
}

// spareSuffix ends the targets of a seed that was made when its volume already existed.
// A node uses it only if the volume is gone.
const spareSuffix = ".spare"

// spareSeed reports whether the seed of a volume is, or will be, younger than the volume.
func (s State) spareSeed(volume string) bool {
	targets := s.seedTargets(volume)
	return s.exists(volume) && (len(targets) == 0 || strings.HasSuffix(targets[0], spareSuffix))
}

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
	number := func(target string) string { return strings.Split(path.Base(target), ".")[0] }
	return slices.CompactFunc(targets, func(a, b string) bool { return number(a) == number(b) })
}

// copiesAt returns the files at a path of which a deployed service has read-only copies.
func (s State) copiesAt(source string) (files tree) {
	add := func(o object, file *swarm.SecretReferenceFileTarget) {
		isCopy := o.path != "" && file != nil && !volumespec.IsArchiveTarget(file.Name)
		if isCopy && hostpath.Within(source, o.path) && files.find(o.path) == nil {
			o.stored = true
			files = append(files, entry{path: o.path, executable: file.Mode&0o100 != 0, deployed: &o})
		}
	}
	for _, service := range s.Services {
		for _, r := range containerOf(service.Spec).Secrets {
			add(object{id: r.SecretID, name: r.SecretName, path: s.Secrets[r.SecretName], secret: true}, r.File)
		}
	}
	for _, service := range s.Services {
		for _, r := range containerOf(service.Spec).Configs {
			add(object{id: r.ConfigID, name: r.ConfigName, path: s.Configs[r.ConfigName]}, (*swarm.SecretReferenceFileTarget)(r.File))
		}
	}
	return files
}

// copied reports whether a deployed service has read-only copies of the files at a path.
func (s State) copied(source string) bool { return len(s.copiesAt(source)) > 0 }

// released reports whether a deployed service already has a whole source as a copy or a scratch path.
func (s State) released(stack *compose.Stack, of *source) bool {
	return s.copiesAt(of.path).find(of.path) != nil || slices.ContainsFunc(of.binds, func(b compose.Bind) bool {
		return s.releasedAt(specOf(stack, b.Service).Name, b.Target)
	})
}

// releasedAt reports whether a deployed service has a copy or a scratch path at a target.
func (s State) releasedAt(service, target string) bool {
	if m := s.mountAt(service, target); m.Type != "" {
		return m.Type == mount.TypeTmpfs && m.ReadOnly
	}
	targets := targetsOf(s.container(service))
	return slices.Contains(targets, path.Clean(target)) || slices.Contains(targets, scratchTarget(target, 0))
}

// releasedBelow returns the outermost targets below a directory at which a deployed service has a copy or a scratch path.
func (s State) releasedBelow(service, dir string) (list []string) {
	for _, target := range targetsOf(s.container(service)) {
		if volumespec.IsScratchTarget(target) {
			target = path.Dir(strings.TrimPrefix(target, volumespec.ScratchDir))
		}
		if hostpath.Within(dir, target) && !volumespec.IsSeedTarget(target) && s.releasedAt(service, target) {
			list = append(list, path.Clean(target))
		}
	}
	return slices.DeleteFunc(slices.Clone(list), func(inner string) bool {
		return slices.ContainsFunc(list, func(outer string) bool { return outer != inner && hostpath.Within(outer, inner) })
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

// VolumeFor returns the name of the volume that an earlier deployment left for a mount, or for a path above or below
// it; "" if there is none.
func (s State) VolumeFor(stack *compose.Stack, b compose.Bind) string {
	paths := append([]string{b.Path}, parents(b.Path)...)
	for _, name := range slices.Sorted(maps.Keys(s.Records)) {
		if inner := s.Records[name].GetPath(); hostpath.Within(b.Path, inner) {
			paths = append(paths, inner)
		}
	}
	for _, source := range paths {
		if b.Relative && s.HasVolume(stack, source) {
			return Name(stack.Name, source)
		}
	}
	return ""
}
