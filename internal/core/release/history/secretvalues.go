package history

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// ChangesWithoutSecrets is Changes with the settings redacted that contain the value of a secret of the service's stack.
func ChangesWithoutSecrets(s *store.Snapshot, from, to *api.ServiceSpec) []specdiff.SpecChange {
	changes := Changes(s, from, to)
	if len(changes) == 0 {
		return nil
	}
	secrets := secretValues(s.Whole(), from, to)
	for i, c := range changes {
		changes[i].From, changes[i].To = specdiff.WithoutSecrets(c.What, c.From, secrets), specdiff.WithoutSecrets(c.What, c.To, secrets)
	}
	return changes
}

// secretValues returns the values of the secrets in two specs of a service, and in the rest of its stack.
func secretValues(s *store.Snapshot, from, to *api.ServiceSpec) (values []string) {
	specs := []*api.ServiceSpec{from, to}
	if stack := stackname.FromLabel(to.GetAnnotations()); stack != "" {
		for service := range s.ServicesOfStack(stack) {
			specs = append(specs, service.GetSpec(), service.GetPreviousSpec())
		}
	}
	seen := map[string]bool{}
	for _, spec := range specs {
		for _, r := range spec.GetTask().GetContainer().GetSecrets() {
			if id := r.GetSecretId(); !seen[id] {
				seen[id], values = true, append(values, secretspec.Texts(s.Secret(id).GetSpec().GetData())...)
			}
		}
	}
	return values
}
