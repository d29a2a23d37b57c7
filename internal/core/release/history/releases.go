package history

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// The functions of this file take the revisions of a stack or a service, newest first, and an index into them.

// IsRelease reports whether a revision does more than restart or scale the services of the one before it.
func IsRelease(list []StackRevision, at int) bool {
	return at+1 == len(list) || !slices.EqualFunc(list[at].Specs, list[at+1].Specs, SameButScale)
}

// ReleaseOf returns the index of the release that a revision has restarted or scaled, or else its own. If that release
// has worked only after such a change, it returns the index of the change.
func ReleaseOf(list []StackRevision, at int) int {
	for !IsRelease(list, at) && !list[at+1].Incomplete && !list[at+1].Unstable {
		at++
	}
	return at
}

// OriginOf returns the index of the release that a rollback has restored. It returns the revision's own index if that is
// no rollback, or if the list lacks such a release.
func OriginOf(list []StackRevision, at int) int {
	if !list[at].IsRollback {
		return at
	}
	for i := at + 1; i < len(list); i++ {
		if !list[i].IsRollback && !list[i].Incomplete && SameRelease(list[i], list[at]) {
			return ReleaseOf(list, i)
		}
	}
	return at
}

// IsAdvisable reports whether a revision has succeeded and has not been unstable, and no rollback has left its release.
func IsAdvisable(list []StackRevision, at int) bool {
	if list[at].Incomplete || list[at].Unstable {
		return false
	}
	isBackAtUnstable := list[at].Who == AutomaticRollback && list[OriginOf(list, at)].Unstable
	return !isBackAtUnstable && !wasRolledBackFrom(list, at)
}

// wasRolledBackFrom reports whether a rollback after a revision has left its release.
func wasRolledBackFrom(list []StackRevision, at int) bool {
	for i, r := range list[:at] {
		left := list[i+1]
		hasLeft := r.IsRollback && left.Number+1 == r.Number // the revisions after a retained release may be gone
		if hasLeft && SameRelease(left, list[at]) && !SameRelease(left, r) {
			return true
		}
	}
	return false
}

// SameRelease reports whether two revisions run the same tasks, apart from restarts, and from jobs beside other services.
func SameRelease(a, b StackRevision) bool {
	serving := func(r StackRevision) []*api.ServiceSpec {
		if specs := slices.DeleteFunc(slices.Clone(r.Specs), workload.RunsToCompletion); len(specs) > 0 {
			return specs
		}
		return r.Specs
	}
	return slices.EqualFunc(serving(a), serving(b), func(x, y *api.ServiceSpec) bool {
		return x == y || x.GetAnnotations().GetName() == y.GetAnnotations().GetName() && SameTasks(x, y)
	})
}

// SameButScale is Same for specs that may differ in a restart, and in their number of replicas.
func SameButScale(a, b *api.ServiceSpec) bool {
	return a == b || SameButRestart(WithReplicasOf(b, a), b)
}

// WithReplicasOf returns a spec with the number of replicas of another, if both are replicated, and with the volumes that
// they share for that reason. It copies the spec only if the numbers differ.
func WithReplicasOf(other, spec *api.ServiceSpec) *api.ServiceSpec {
	from, to := other.GetReplicated(), spec.GetReplicated()
	if from == nil || to == nil || from.GetReplicas() == to.GetReplicas() {
		return spec
	}
	spec = model.Clone(spec)
	spec.GetReplicated().Replicas = from.GetReplicas()
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		for _, theirs := range other.GetTask().GetContainer().GetMounts() {
			if volumespec.IsLocalVolume(m) && volumespec.IsLocalVolume(theirs) && m.GetSource() == theirs.GetSource() {
				copyAutoLabel(m, theirs)
			}
		}
	}
	return spec
}

// copyAutoLabel gives a mount volumespec.CopiesAuto if another has it, and takes it away if not. It leaves a user's label
// alone.
func copyAutoLabel(to, from *api.Mount) {
	if volumespec.WrittenCopies(to)+volumespec.WrittenCopies(from) != "" || volumespec.CopiesOf(to) == volumespec.CopiesOf(from) {
		return
	}
	labels := map[string]string{}
	maps.Copy(labels, to.GetVolumeOptions().GetLabels())
	delete(labels, volumespec.CopiesLabel)
	if volumespec.CopiesOf(from) != "" {
		labels[volumespec.CopiesLabel] = volumespec.CopiesAuto
	}
	to.VolumeOptions = cmp.Or(to.GetVolumeOptions(), new(api.Mount_VolumeOptions))
	to.VolumeOptions.Labels = labels
	if proto.Size(to.GetVolumeOptions()) == 0 {
		to.VolumeOptions = from.GetVolumeOptions() // nil or empty, as the other spec has it
	}
}
