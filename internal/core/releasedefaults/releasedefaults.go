// Package releasedefaults sets the label by which a deployment gives a service its defaults. Acting on a default is
// left to the package of its feature. The functions are pure.
package releasedefaults

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// labelValue is stored in services, so it stays the same in later releases.
const labelValue = "1.2"

// Label returns the value of workload.DefaultsLabel for a service. stopsFirst is set if its files ask for that order.
func Label(stopsFirst bool) string {
	if stopsFirst {
		return labelValue + workload.StopFirstSuffix
	}
	return labelValue
}

// CheckLabel returns an error if a value is neither empty nor one that Label returns.
func CheckLabel(value string) error {
	if !slices.Contains([]string{"", Label(false), Label(true)}, value) {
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
