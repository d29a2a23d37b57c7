package admission

import (
	"context"
	"path"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// checkAPISocket keeps users from gaining access through the API socket of a task. Only an admin extends a socket beyond
// its service's stack, or changes a service whose socket permits more than the user may do.
func checkAPISocket(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	if err := checkGitJob(ctx, s, old, service); err != nil {
		return err
	}
	spec, name := service.GetSpec(), model.NameOf(service)
	was, wasErr := apigrant.Parse(old.GetSpec().GetAnnotations())
	is, err := apigrant.Parse(spec.GetAnnotations())
	switch {
	case err != nil && !restores(ctx) && (wasErr == nil || wasErr.Error() != err.Error()):
		return model.Invalidf("service %s: %v", name, err)
	case was.Level == apigrant.None && is.Level == apigrant.None, old != nil && admissionrules.SameProgram(old.GetSpec(), spec):
		return nil
	}
	if err := checkSocketSupport(is, spec); err != nil {
		return err
	}
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role == users.Admin {
		return err
	}
	for _, g := range []apigrant.Grant{was, is} {
		if !access.Covers(g) {
			return model.Errorf(model.Denied, "permission denied: the API socket of service %s is %s, which is more than %s may do: ask an admin",
				name, g, who.GetWho())
		}
	}
	if !is.Equal(was) && !is.Within(name) {
		return model.Errorf(model.Denied,
			"permission denied: %s has the role %s, but making the API socket of service %s %s needs the role admin: leave out the label %s",
			who.GetWho(), access.Role, name, is, apigrant.StacksLabel)
	}
	return nil
}

// checkSocketSupport rejects a socket that could not work.
func checkSocketSupport(is apigrant.Grant, spec *api.ServiceSpec) error {
	if is.Level == apigrant.None {
		return nil
	}
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if target := path.Clean(m.GetTarget()); target == apigrant.Path || "/var"+target == apigrant.Path {
			return model.Invalidf("service %s: label %s provides %s: remove the mount at %s",
				spec.GetAnnotations().GetName(), apigrant.Label, apigrant.Path, m.GetTarget())
		}
	}
	return nil
}
