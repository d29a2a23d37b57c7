package admission

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// checkNoDefault allows only an admin to make a service lose an active default. Other users may still change a service
// that has already opted out.
func checkNoDefault(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	spec := service.GetSpec()
	label := spec.GetAnnotations().GetLabels()[containeropt.NoDefaultLabel]
	if label == "" {
		return nil
	}
	if access, err := users.AccessOf(s, wire.PrincipalOf(ctx)); err != nil || access.Role >= users.Admin {
		return err
	}
	defaults := teams.Of(s).Defaults(s.Defaults(), spec.GetAnnotations().GetName())
	before := lostDefaults(defaults, old.GetSpec())
	for _, lost := range lostDefaults(defaults, spec) {
		name, _, _ := strings.Cut(lost, "=")
		if !slices.ContainsFunc(before, func(had string) bool { return strings.HasPrefix(had, name) }) {
			return model.Errorf(model.Denied, "service %s: default %s refuses label %s=%s: "+
				"leave the label out, or have an admin deploy the service or change the default (skep defaults)",
				spec.GetAnnotations().GetName(), lost, containeropt.NoDefaultLabel, label)
		}
	}
	return nil
}

// lostDefaults returns the defaults that a service's containers would get without the label that opts out of them.
func lostDefaults(d containeropt.Defaults, spec *api.ServiceSpec) []string {
	without := model.Clone(spec.GetAnnotations())
	delete(without.GetLabels(), containeropt.NoDefaultLabel)
	has := d.For(spec.GetAnnotations(), spec.GetTask()).Values()
	return slices.DeleteFunc(d.For(without, spec.GetTask()).Values(), func(v string) bool { return slices.Contains(has, v) })
}
