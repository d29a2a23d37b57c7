package admission

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/policy"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/users"
)

// Privilege names a setting that lets a service do more than the operators of its stack, or returns "".
func Privilege(s *store.Snapshot, spec *api.ServiceSpec) string {
	a := spec.GetAnnotations()
	if settings := policy.HostAccess(spec, policy.AllowanceOf(s, users.Scope{}, a.GetName())); len(settings) > 0 {
		return settings[0]
	}
	if !apigrant.Of(a).Within(a.GetName()) {
		return "an API socket for other stacks"
	}
	return ""
}

// InputPrivilege names a service with a Privilege that uses a secret or config, now or after a rollback, or returns "".
func InputPrivilege(s *store.Snapshot, input model.Object) string {
	for service := range s.Whole().Services() {
		for _, spec := range []*api.ServiceSpec{service.GetSpec(), service.GetPreviousSpec()} {
			if consumes(spec, input) && Privilege(s, spec) != "" {
				return "the access of service " + model.NameOf(service) + ", which uses it"
			}
		}
	}
	return ""
}
