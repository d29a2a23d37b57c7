package admission

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

// checkSecretVariables refuses a change that leaves a secret variable without its secret, or its value in the spec. An
// entry that an earlier version has stored blocks no other change. old is nil for a new service.
func checkSecretVariables(old, spec *api.ServiceSpec) error {
	stored := secretenv.Problems(old)
	for _, problem := range secretenv.Problems(spec) {
		if !slices.Contains(stored, problem) {
			return model.Invalidf("service %s: %s", spec.GetAnnotations().GetName(), problem)
		}
	}
	return nil
}
