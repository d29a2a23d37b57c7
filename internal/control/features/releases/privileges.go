package releases

import (
	"context"
	"errors"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/policy"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// privileges lists the objects of a request that the operators of its stack may not change. Only an admin may ask,
// because a service of any stack can use a secret or config.
func privileges(ctx context.Context, s *store.Snapshot, req *skepv1.PlanStackRequest) (*skepv1.StackPlan, error) {
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil {
		return nil, err
	}
	if access.Role < users.Admin {
		return nil, users.NeedsAdmin(who.GetWho(), access.Role, "a list of the privileged objects")
	}
	plan := new(skepv1.StackPlan)
	add := func(kind string, a *api.Annotations, privilege string) {
		if privilege != "" {
			plan.Steps = append(plan.Steps, &skepv1.PlannedStep{Kind: kind, Name: a.GetName(), Action: specdiff.PlanKeep, Privilege: privilege})
		}
	}
	return plan, errors.Join(
		each(req.GetNetworks(), func(spec *api.NetworkSpec) {
			driver := spec.GetDriverConfig()
			add("network", spec.GetAnnotations(), policy.NetworkNeedsAdmin(driver.GetName(), driver.GetOptions(), spec.GetNetwork() != ""))
		}),
		each(req.GetSecrets(), func(spec *api.SecretSpec) {
			add("secret", spec.GetAnnotations(), admission.InputPrivilege(s, &api.Secret{Spec: spec}))
		}),
		each(req.GetConfigs(), func(spec *api.ConfigSpec) {
			add("config", spec.GetAnnotations(), admission.InputPrivilege(s, &api.Config{Spec: spec}))
		}),
		each(req.GetServices(), func(spec *api.ServiceSpec) {
			add("service", spec.GetAnnotations(), admission.Privilege(s, spec))
		}))
}
