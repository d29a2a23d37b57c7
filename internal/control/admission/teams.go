package admission

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Complete changes a spec to what is stored for the caller: with its team's task limits and the image that it has
// followed its tag to, and without the DNS names of other stacks. old is nil for a new service.
func Complete(ctx context.Context, s *store.Snapshot, old, spec *api.ServiceSpec) error {
	if len(s.Policy().GetTeams()) > 0 {
		teams.Of(s).FillLimits(old, spec)
	}
	if !IsRestoring(ctx) {
		autoupdate.KeepImage(old, spec)
	}
	stackcopies.Mark(s, spec)
	return restrictNames(ctx, s, old, spec)
}

// checkStackLabel keeps a scoped user's objects out of the lists, history and rollbacks of other stacks, which go by a
// label.
func checkStackLabel(ctx context.Context, s *store.Snapshot, e model.Event) error {
	for _, stack := range labeledStacks(e.New) {
		if stack == "" || slices.Contains(labeledStacks(e.Old), stack) {
			continue
		}
		v, err := scope.Of(ctx, s)
		if err != nil || v == nil {
			return err
		}
		if !v.Scope.Holds(stack + "_*") {
			return model.Errorf(model.Denied, "%s %s: its label %s names stack %s, which is not in the scope of user %s: name your own stack",
				e.Table, model.NameOf(e.New), stackname.Label, stack, v.User)
		}
	}
	return nil
}

// labeledStacks returns the values of the stack label on an object, and on the containers and volumes of a service.
func labeledStacks(o model.Object) []string {
	service, _ := o.(*api.Service)
	c := service.GetSpec().GetTask().GetContainer()
	stacks := []string{stackname.FromLabel(model.AnnotationsOf(o)), c.GetLabels()[stackname.Label]}
	for _, m := range c.GetMounts() {
		stacks = append(stacks, m.GetVolumeOptions().GetLabels()[stackname.Label])
	}
	return stacks
}

// checkSecretDriver judges a secret whose value a driver provides, when it is created or its labels change. The driver
// may select the value by those labels, so a scoped user needs the team's permission, and the rule for labels applies.
func checkSecretDriver(ctx context.Context, s *store.Snapshot, e model.Event) error {
	secret, _ := e.New.(*api.Secret)
	driver, a := secret.GetSpec().GetDriver().GetName(), secret.GetSpec().GetAnnotations()
	if driver == "" || e.Old != nil && maps.Equal(model.AnnotationsOf(e.Old).GetLabels(), a.GetLabels()) {
		return nil
	}
	v, err := scope.Of(ctx, s)
	if err != nil {
		return err
	}
	rules := admissionrules.Of(s)
	if team := rules.Teams.Team(a.GetName()); v != nil && !slices.Contains(team.GetSecretDrivers(), driver) {
		return model.Errorf(model.Denied, "secret %s: user %s may not use the secret driver %s: have an admin create the secret, "+
			"or allow the driver (skep team set %s --secret-driver %[3]s)", a.GetName(), v.User, driver, cmp.Or(team.GetName(), "TEAM"))
	}
	return admissionrules.Refusal(a.GetName(), rules.CheckSecret(a))
}
