package admission

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/kinds"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// checkInputs rejects a new value under the name of a secret or config that a privileged service uses, unless the user may
// change that service. The service may be outside the user's scope, and get the value only with its next deployment or
// rollback.
func checkInputs(ctx context.Context, s *store.Snapshot, e model.Event) error {
	if kinds.Named(e.Table.String()).Input != kinds.ChangeRefused || !changesValue(e) {
		return nil
	}
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role >= users.Admin {
		return err
	}
	name := model.NameOf(e.New)
	mayChange := func(spec *api.ServiceSpec) bool {
		a := spec.GetAnnotations()
		hostAccess := admissionrules.HostAccess(spec, admissionrules.AllowanceOf(s, access.Scope, a.GetName()))
		return len(hostAccess) == 0 && access.Covers(apigrant.Of(a))
	}
	for service := range s.Whole().Services() {
		for _, spec := range []*api.ServiceSpec{service.GetSpec(), service.GetPreviousSpec()} {
			if !consumes(spec, e.New) || mayChange(spec) {
				continue
			}
			user := "a service"
			if access.Scope.Holds(model.NameOf(service)) {
				user = "service " + model.NameOf(service)
			}
			if spec != service.GetSpec() {
				user = "the previous revision of " + user
			}
			return model.Errorf(model.Denied, "permission denied: %s %s is used by %s, which has more privileges than %s, "+
				"so changing it needs the role admin: ask an admin, or use another name", e.Table, name, user, who.GetWho())
		}
	}
	return nil
}

// changesValue reports whether an event gives the name of a secret or config another value. A driver selects the value by
// the labels.
func changesValue(e model.Event) bool {
	if e.New == nil || e.Old == nil || model.NameOf(e.Old) != model.NameOf(e.New) {
		return e.New != nil
	}
	secret, _ := e.New.(*api.Secret)
	return secret.GetSpec().GetDriver() != nil && !maps.Equal(model.AnnotationsOf(e.Old).GetLabels(), model.AnnotationsOf(e.New).GetLabels())
}

// consumes reports whether a spec refers to a secret or config by its name.
func consumes(spec *api.ServiceSpec, o model.Object) bool {
	c, name := spec.GetTask().GetContainer(), model.NameOf(o)
	if model.TableOf(o) == model.Secrets {
		return slices.ContainsFunc(c.GetSecrets(), func(r *api.SecretReference) bool { return strings.EqualFold(r.GetSecretName(), name) })
	}
	return slices.ContainsFunc(c.GetConfigs(), func(r *api.ConfigReference) bool { return strings.EqualFold(r.GetConfigName(), name) })
}

// inputWarnings warns of what a team can change for a privileged service without changing the service.
func inputWarnings(s *store.Snapshot, old, spec *api.ServiceSpec) (list []string) {
	if old != nil && admissionrules.SameProgram(old, spec) {
		return nil
	}
	for _, text := range admissionrules.OpenInputs(s, spec) {
		list = append(list, fmt.Sprintf("service %s %s", spec.GetAnnotations().GetName(), text))
	}
	return list
}
