// Package releasedefaults owns the record of which release's defaults a swarm has, and the label that passes them on to a
// service. Acting on a default is left to the package of its feature. The functions are pure.
package releasedefaults

import (
	"cmp"
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// The releases whose defaults a swarm can have.
const (
	// Base stands for all releases before the record.
	Base = "1.1"
	// Newest is what a new swarm gets.
	Newest = "1.2"
)

// Command shows and adopts the newest defaults.
const Command = "skep nodes defaults"

func setting() store.Setting[*skepv1.DefaultsRelease] {
	return store.Setting[*skepv1.DefaultsRelease]{Kind: model.ReleaseDefaultsKind, Description: "which release's defaults the swarm has"}
}

// Of returns the release whose defaults a swarm has. chosen is false in an upgraded swarm, until an admin has decided.
func Of(s *store.Snapshot) (release string, chosen bool) {
	stored := setting().Get(s)
	return cmp.Or(stored.GetRelease(), Base), stored != nil
}

// Adopted reports whether a swarm has the defaults of 1.2.
func Adopted(s *store.Snapshot) bool {
	release, _ := Of(s)
	return release != Base
}

// Set stores a release. IDs are taken from random.
func Set(tx *store.Tx, random io.Reader, release string) error {
	if release != Base && release != Newest {
		return model.Invalidf("release %q has no defaults of its own: choose %s or %s", release, Base, Newest)
	}
	return setting().Put(tx, random, &skepv1.DefaultsRelease{Release: release})
}

// Label returns the value of workload.DefaultsLabel for a service in a swarm with the defaults of a release, or "" for no
// label. stopsFirst is set if its files ask for that order.
func Label(release string, stopsFirst bool) string {
	switch {
	case release == "" || release == Base:
		return ""
	case stopsFirst:
		return release + workload.StopFirstSuffix
	}
	return release
}

// CheckLabel returns an error if a value is neither empty nor one that Label returns.
func CheckLabel(value string) error {
	if !slices.Contains([]string{"", Label(Newest, false), Label(Newest, true)}, value) {
		return model.Invalidf("label %s=%s is not valid: deployments set it", workload.DefaultsLabel, value)
	}
	return nil
}

// WithLabel returns a spec with a value of workload.DefaultsLabel, or without the label for "". It copies the spec only if
// that changes it.
func WithLabel(spec *api.ServiceSpec, value string) *api.ServiceSpec {
	if spec.GetAnnotations() == nil || spec.GetAnnotations().GetLabels()[workload.DefaultsLabel] == value {
		return spec
	}
	spec = model.Clone(spec)
	a := spec.GetAnnotations()
	switch {
	case value == "":
		delete(a.GetLabels(), workload.DefaultsLabel)
	case a.GetLabels() == nil:
		a.Labels = map[string]string{workload.DefaultsLabel: value}
	default:
		a.Labels[workload.DefaultsLabel] = value
	}
	return spec
}

// Keep returns an earlier spec of a service with the defaults of its current one, which no rollback changes. It
// stops first if either asks for that.
func Keep(current, earlier *api.ServiceSpec) *api.ServiceSpec {
	if then := earlier.GetAnnotations(); workload.LeavesOrderOpen(current.GetAnnotations()) && workload.HasDefaults(then) {
		return earlier
	}
	return WithLabel(earlier, current.GetAnnotations().GetLabels()[workload.DefaultsLabel])
}
