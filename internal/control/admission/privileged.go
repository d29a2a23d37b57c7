package admission

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Privilege names a setting that lets a service do more than the operators of its stack, or returns "".
func Privilege(s *store.Snapshot, spec *api.ServiceSpec) string {
	a := spec.GetAnnotations()
	if settings := admissionrules.HostAccess(spec, admissionrules.AllowanceOf(s, users.Scope{}, a.GetName())); len(settings) > 0 {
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
				return "its use by service " + model.NameOf(service)
			}
		}
	}
	return ""
}

// UsesForeignImage reports whether a service gains an image that the operators of its stack may not use, as far as that
// is known without a registry. old is nil for a new service.
func UsesForeignImage(ctx context.Context, s *store.Snapshot, stack string, old *api.Service, spec *api.ServiceSpec) bool {
	v, image := scope.New(s, "", users.ScopeIn(s, []string{stack})), spec.GetTask().GetContainer().GetImage()
	if imagecopies.WithoutTag(image) != imagecopies.WithoutTag(old.GetSpec().GetTask().GetContainer().GetImage()) {
		isBuiltForOthers := stackname.ImageOwner(image, users.Stacks(s)) != "" && !v.Scope.HoldsImage(image)
		withLogin := logins.Stacks(s, image)
		isOwn := func(other string) bool { return stackname.Contains(other, spec.GetAnnotations().GetName()) }
		if isBuiltForOthers || len(withLogin) > 0 && !slices.ContainsFunc(withLogin, isOwn) {
			return true
		}
	}
	return checkImages(SkipImageAccess(ctx), v, s, old, spec) != nil
}
