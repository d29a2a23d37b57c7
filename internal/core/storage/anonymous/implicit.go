package anonymous

import (
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file gives the services of deployments implicit volumes in place of anonymous ones.

// Keeps reports whether the tasks of a service pass their anonymous volumes on. Those of jobs do not, nor those that a
// user lets run beside their successors, or move at any time.
func Keeps(spec *api.ServiceSpec) bool {
	a := spec.GetAnnotations()
	_, hasCanaries := workload.CanaryOf(a)
	startsFirst := spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST ||
		spec.GetRollback().GetOrder() == api.UpdateConfig_START_FIRST
	isDisposable := startsFirst || hasCanaries || a.GetLabels()[workload.RebalanceLabel] == "true"
	return workload.HasDefaults(a) && spec.GetTask().GetContainer() != nil && !workload.RunsToCompletion(spec) && !isDisposable
}

// Name gives a spec an implicit volume for each of its mounts without a name, and for each path that its image declares
// and at which it mounts nothing. old is the spec that it replaces, or nil.
func Name(s *store.Snapshot, old, spec *api.ServiceSpec, declared []string) {
	if !Keeps(spec) || !volumespec.HasImplicit(old.GetTask()) && !nodesPassOn(s) {
		return
	}
	container, dismissed := spec.GetTask().GetContainer(), Dismissed(s, spec.GetAnnotations().GetName())
	for _, target := range declared {
		target = path.Join("/", target)
		if target != "/" && indexAt(container, target) < 0 {
			container.Mounts = append(container.Mounts, &api.Mount{Type: api.Mount_VOLUME, Target: target})
		}
	}
	hasSameImage := container.GetImage() == old.GetTask().GetContainer().GetImage()
	for _, m := range container.GetMounts() {
		if !isUnnamed(m) {
			continue
		}
		startsFresh := slices.Contains(dismissed, path.Clean(m.GetTarget()))
		if hasSameImage { // a dismissal alone must not replace tasks
			startsFresh = volumespec.StartsFresh(volumespec.ImplicitAt(old.GetTask(), m.GetTarget()))
		}
		makeImplicit(m, spec, startsFresh)
	}
	sortMounts(spec)
}

// nodesPassOn reports whether all nodes take over the files of a task's predecessor, and renew those of its image.
func nodesPassOn(s *store.Snapshot) bool {
	for n := range s.Whole().Nodes() {
		mayRunTasks := n.GetStatus().GetState() != api.NodeStatus_DOWN && n.GetDescription() != nil
		if mayRunTasks && !feature.KeepsImplicitVolumes(n.GetDescription()) {
			return false
		}
	}
	return true
}

// indexAt returns the index of the mount at a path, or -1.
func indexAt(c *api.ContainerSpec, target string) int {
	return slices.IndexFunc(c.GetMounts(), func(m *api.Mount) bool { return path.Clean(m.GetTarget()) == path.Clean(target) })
}

// isUnnamed reports whether a mount is a plain, writable volume without a name.
func isUnnamed(m *api.Mount) bool {
	o := m.GetVolumeOptions()
	return m.GetType() == api.Mount_VOLUME && m.GetSource() == "" && !m.GetReadonly() && o.GetDriverConfig() == nil && o.GetSubpath() == ""
}

func makeImplicit(m *api.Mount, spec *api.ServiceSpec, startsFresh bool) {
	m.Source = volumespec.ImplicitPrefix(spec.GetAnnotations().GetName()) + pathInName(path.Clean(m.GetTarget()))
	if spec.GetGlobal() == nil {
		m.Source += volumespec.ImplicitSlotSuffix
	}
	if m.GetVolumeOptions() == nil {
		m.VolumeOptions = new(api.Mount_VolumeOptions)
	}
	if m.GetVolumeOptions().GetLabels() == nil {
		m.VolumeOptions.Labels = map[string]string{}
	}
	labels := m.GetVolumeOptions().GetLabels()
	labels[stackname.Label], labels[volumespec.ImplicitLabel] = stackname.FromLabel(spec.GetAnnotations()), volumespec.ImplicitKeep
	if startsFresh {
		labels[volumespec.ImplicitLabel] = volumespec.ImplicitFresh
	}
}

var notInNames = regexp.MustCompile(`[^a-zA-Z0-9_]`)

// pathInName returns a text for a path that can be a part of a volume's name, and differs from those of other paths.
func pathInName(target string) string {
	const maxLength = 80
	text := notInNames.ReplaceAllString(strings.TrimPrefix(target, "/"), "-")
	if len(text) <= maxLength && "/"+strings.ReplaceAll(text, "-", "/") == target {
		return text
	}
	return fmt.Sprintf("%.*s--%.4x", maxLength, text, sha256.Sum256([]byte(target)))
}

// sortMounts orders the mounts of a spec with implicit volumes as those of compose files are.
func sortMounts(spec *api.ServiceSpec) {
	if volumespec.HasImplicit(spec.GetTask()) {
		slices.SortStableFunc(spec.GetTask().GetContainer().GetMounts(), func(a, b *api.Mount) int {
			return strings.Compare(a.GetTarget(), b.GetTarget())
		})
	}
}

// Paths returns the paths of the implicit volumes of a spec, which may be nil.
func Paths(spec *api.ServiceSpec) (paths []string) {
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if volumespec.IsImplicit(m) {
			paths = append(paths, path.Clean(m.GetTarget()))
		}
	}
	return paths
}

// Keep returns an earlier spec of a service with the implicit volumes of its current one. A rollback to a revision from
// before them would otherwise start without their files.
func Keep(current, earlier *api.ServiceSpec) *api.ServiceSpec {
	if !volumespec.HasImplicit(current.GetTask()) || !Keeps(earlier) {
		return earlier
	}
	spec := model.Clone(earlier)
	container := spec.GetTask().GetContainer()
	for _, m := range current.GetTask().GetContainer().GetMounts() {
		switch i := indexAt(container, m.GetTarget()); {
		case !volumespec.IsImplicit(m):
		case i < 0 && !volumespec.HasImplicit(earlier.GetTask()):
			container.Mounts = append(container.Mounts, model.Clone(m))
		case i >= 0 && isUnnamed(container.GetMounts()[i]):
			container.Mounts[i] = model.Clone(m)
		}
	}
	sortMounts(spec)
	return spec
}
