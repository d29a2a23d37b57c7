package deploy

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file has the client's part in implicit volumes, which the manager adds to the specs that it receives.

func isImplicit(m mount.Mount) bool {
	return m.VolumeOptions != nil && m.VolumeOptions.Labels[volumespec.ImplicitLabel] != ""
}

// withMounts returns a spec whose mounts are the result of edit, which gets a copy.
func withMounts(spec swarm.ServiceSpec, edit func([]mount.Mount) []mount.Mount) swarm.ServiceSpec {
	if spec.TaskTemplate.ContainerSpec != nil {
		container := *spec.TaskTemplate.ContainerSpec
		container.Mounts = edit(slices.Clone(container.Mounts))
		spec.TaskTemplate.ContainerSpec = &container
	}
	return spec
}

// withoutImplicit returns a stored spec without its implicit volumes, so that it can be compared with the files.
func withoutImplicit(spec swarm.ServiceSpec) swarm.ServiceSpec {
	return withMounts(spec, func(mounts []mount.Mount) []mount.Mount { return slices.DeleteFunc(mounts, isImplicit) })
}

// unnameImplicit returns a stored spec with mounts without a name in place of its implicit volumes.
func unnameImplicit(spec swarm.ServiceSpec) swarm.ServiceSpec {
	return withMounts(spec, func(mounts []mount.Mount) []mount.Mount {
		for i, m := range mounts {
			if !isImplicit(m) {
				continue
			}
			options := *m.VolumeOptions
			options.Labels = maps.Clone(options.Labels)
			delete(options.Labels, volumespec.ImplicitLabel)
			delete(options.Labels, stackname.Label)
			mounts[i].Source, mounts[i].VolumeOptions = "", &options
		}
		return mounts
	})
}

// askedPaths returns the paths of the implicit volumes about which a step asks.
func askedPaths(step *skepv1.PlannedStep) (paths []string) {
	for _, w := range warning.OfStep(step) {
		if w.Code == warning.ImageOnFiles {
			paths = append(paths, w.Target)
		}
	}
	return paths
}

// withKeptFiles returns a spec with more paths in volumespec.KeptFilesLabel.
func withKeptFiles(spec swarm.ServiceSpec, paths []string) swarm.ServiceSpec {
	if len(paths) > 0 {
		all := slices.Sorted(slices.Values(slices.Concat(volumespec.KeptFiles(spec.Labels), paths)))
		setLabel(&spec, volumespec.KeptFilesLabel, strings.Join(slices.Compact(all), ":"))
	}
	return spec
}
