package autoscale

import (
	"fmt"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// Keep returns the spec that replaces present, which is nil for a new service. If spec has a policy, that is spec with
// the present number of replicas, within its bounds. Neither argument is modified.
func Keep(present, spec *api.ServiceSpec) *api.ServiceSpec {
	p, ok := Of(spec)
	if !ok {
		return spec
	}
	if present == nil {
		present = spec
	}
	return WithReplicas(spec, p.clamp(present.GetReplicated().GetReplicas()))
}

// Unscaled returns a spec without the autoscaler's influence, for comparing it with others: if it has a policy, it has
// the minimum number of replicas. The argument is not modified.
func Unscaled(spec *api.ServiceSpec) *api.ServiceSpec {
	if p, ok := Of(spec); ok {
		return WithReplicas(spec, p.Min)
	}
	return spec
}

// WithReplicas returns the spec of a replicated service with a number of replicas. The argument is not modified.
func WithReplicas(spec *api.ServiceSpec, n uint64) *api.ServiceSpec {
	if spec.GetReplicated().GetReplicas() != n {
		spec = model.Clone(spec)
		spec.GetReplicated().Replicas = n
	}
	return spec
}

// Warnings reports that a request named another number of replicas than the one that Keep has stored.
func Warnings(asked, stored *api.ServiceSpec) []string {
	_, scaled := Of(asked)
	named, kept := model.Replicas(asked), model.Replicas(stored)
	if !scaled || named == kept {
		return nil
	}
	return []string{fmt.Sprintf("service %s has %d replicas, not %d: the label %s sets their number; the bounds %[3]d..%[3]d would pin it",
		asked.GetAnnotations().GetName(), kept, named, workload.ScaleLabel)}
}

// CheckManual returns an error if the labels of a service keep users from setting its number of replicas.
func CheckManual(service string, labels map[string]string, replicas uint64) error {
	value := labels[workload.ScaleLabel]
	if _, err := Parse(value); err != nil {
		return nil //nolint:nilerr // without a valid label, the service is not autoscaled
	}
	return model.Invalidf("service %s is autoscaled (%s=%s): to pin its replicas, set the label to %d..%[4]d, or remove it",
		service, workload.ScaleLabel, value, replicas)
}
