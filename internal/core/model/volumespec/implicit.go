package volumespec

import (
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// ImplicitLabel marks an implicit volume: a named one that a deployment mounts in place of an anonymous one. Its value
// says what a new image does with the files that tasks have written.
const ImplicitLabel = "skep.implicit"

// The values of ImplicitLabel.
const (
	ImplicitKeep  = "keep"
	ImplicitFresh = "fresh"
)

// KeptFilesLabel lists the paths of a service's implicit volumes on whose files a user has agreed to run new images. They
// are separated by colons.
const KeptFilesLabel = "skep.kept-files"

// KeptFiles returns the paths in KeptFilesLabel, given the labels of a service.
func KeptFiles(labels map[string]string) []string {
	return strings.FieldsFunc(labels[KeptFilesLabel], func(r rune) bool { return r == ':' })
}

// IsImplicit reports whether a mount has ImplicitLabel.
func IsImplicit(m *api.Mount) bool { return m.GetVolumeOptions().GetLabels()[ImplicitLabel] != "" }

// StartsFresh reports whether a mount is of an implicit volume that each new image empties.
func StartsFresh(m *api.Mount) bool {
	return m.GetVolumeOptions().GetLabels()[ImplicitLabel] == ImplicitFresh
}

// HasImplicit reports whether any mount of a task IsImplicit.
func HasImplicit(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsImplicit)
}

// ImplicitAt returns the implicit volume that a task mounts at a path, or nil.
func ImplicitAt(spec *api.TaskSpec, target string) *api.Mount {
	for _, m := range spec.GetContainer().GetMounts() {
		if IsImplicit(m) && path.Clean(m.GetTarget()) == path.Clean(target) {
			return m
		}
	}
	return nil
}

// ImplicitPrefix returns how the names of a service's implicit volumes begin. No name of a service has a dot.
func ImplicitPrefix(service string) string { return service + "." }

// ImplicitSlotSuffix ends those names, unless the service is global.
const ImplicitSlotSuffix = ".{{.Task.Slot}}"

// hasOnlyImplicit reports whether a task has implicit volumes, and nothing else ties it to its node.
func hasOnlyImplicit(service *api.Annotations, spec *api.TaskSpec) bool {
	tiesToNode := func(m *api.Mount) bool {
		writesDirectory := m.GetType() == api.Mount_BIND && PersistsWrites(m) && hostpath.MayHoldData(m.GetSource())
		return writesDirectory || IsNodeVolume(m) && !IsImplicit(m)
	}
	hasSlots := slices.ContainsFunc(spec.GetContainer().GetMounts(), func(m *api.Mount) bool { // unlike a global service
		return IsImplicit(m) && strings.HasSuffix(m.GetSource(), ImplicitSlotSuffix)
	})
	return hasSlots && !Stays(service) && !slices.ContainsFunc(spec.GetContainer().GetMounts(), tiesToNode)
}
