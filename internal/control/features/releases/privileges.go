package releases

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// privileges lists the objects of a request that the operators of its stack may not change. A step with changes is
// only about those keys of the compose file. Only an admin may ask, because a service of any stack can use a secret.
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
	add := func(kind string, a *api.Annotations, privilege string, keys ...string) {
		step := &skepv1.PlannedStep{Kind: kind, Name: a.GetName(), Action: specdiff.PlanKeep, Privilege: privilege}
		for _, key := range keys {
			step.Changes = append(step.Changes, &skepv1.SettingChange{What: key})
		}
		if privilege != "" {
			plan.Steps = append(plan.Steps, step)
		}
	}
	return plan, errors.Join(
		each(req.GetNetworks(), func(spec *api.NetworkSpec) {
			driver := spec.GetDriverConfig()
			add("network", spec.GetAnnotations(), admissionrules.NetworkNeedsAdmin(driver.GetName(), driver.GetOptions(), spec.GetNetwork() != ""))
		}),
		each(req.GetSecrets(), func(spec *api.SecretSpec) {
			add("secret", spec.GetAnnotations(), admission.InputPrivilege(s, &api.Secret{Spec: spec}))
		}),
		each(req.GetConfigs(), func(spec *api.ConfigSpec) {
			add("config", spec.GetAnnotations(), admission.InputPrivilege(s, &api.Config{Spec: spec}))
		}),
		each(req.GetServices(), func(spec *api.ServiceSpec) {
			a := spec.GetAnnotations()
			old := s.Service(s.IDByName(model.Services, a.GetName()))
			add("service", a, cmp.Or(admission.Privilege(s, spec), admission.Privilege(s, old.GetSpec())))
			if settings := admissionrules.AddedAdminOnly(old.GetSpec(), spec); len(settings) > 0 {
				setting, _, _ := strings.Cut(settings[0], "=") // a log option can hold a password
				add("service", a, setting, "logging", "ulimits", "oom_score_adj", "security_opt")
			}
			if admission.UsesForeignImage(ctx, s, req.GetStack(), old, spec) {
				add("service", a, "an image that may belong to another stack", "image")
			}
		}))
}
