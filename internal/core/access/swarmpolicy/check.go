package swarmpolicy

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// maxTrustRules bounds the signature rules, all of which go to nodes.
const maxTrustRules = 256

// checkReferences rejects a policy whose entries are valid by themselves, but do not fit together.
func checkReferences(s *store.Snapshot, p *skepv1.SwarmPolicy) error {
	owners := teams.New(p)
	for _, t := range p.GetTeams() {
		for _, stack := range t.GetStacks() {
			if first := owners.TeamOfStack(stack); first != t {
				return model.Invalidf("stack %s is in both team %s and team %s: remove it from one of them. "+
					"A policy file can move a stack in one step", stack, first.GetName(), t.GetName())
			}
		}
	}
	refer := func(what, team string) error {
		if team == "" || owners.Named(team) != nil {
			return nil
		}
		return model.Errorf(model.NotFound,
			"%s refers to team %s, but there would be no such team: add the team, or change the entry", what, team)
	}
	var errs []error
	for _, e := range Entries(p) {
		errs = append(errs, refer(e.Section+": "+e.Name, e.Team))
	}
	for _, u := range p.GetUsers() {
		for _, team := range u.GetTeams() {
			errs = append(errs, refer("user "+u.GetName(), cmp.Or(team, `""`)))
		}
	}
	for _, set := range p.GetAdmission() {
		for _, to := range set.GetExcept() {
			if team, ok := strings.CutPrefix(to, teams.Prefix); ok {
				errs = append(errs, refer("an exception from rule "+set.GetRule(), cmp.Or(team, `""`)))
			}
		}
	}
	for _, consent := range p.GetAllow() {
		if i := slices.IndexFunc(p.GetAdmission(), denies(consent)); i >= 0 {
			return model.Invalidf("%s is allowed, but rule %s denies it: remove one of the two", consent, p.GetAdmission()[i].GetRule())
		}
	}
	if len(p.GetTrust()) > maxTrustRules {
		return model.Errorf(model.Exhausted,
			"there are %d rules already: write one for several repositories, like 'registry.example/shop/*'", maxTrustRules)
	}
	return cmp.Or(append(errs, routes.CheckGrants(owners), checkStackGrants(s, owners))...)
}

// Transfer is an object that has passed to another tenant.
type Transfer struct {
	// Object is its kind and name. From and To are the stacks that owned and own it.
	Object, From, To string
}

// Transfers returns the objects whose tenant in s differs from the one that they had before. It leaves out those that
// had no owner, or have none now.
func Transfers(s *store.Snapshot, before teams.Owners) []Transfer {
	after := teams.Of(s)
	if slices.Equal(before.Stacks(), after.Stacks()) {
		return nil
	}
	var list []Transfer
	add := func(object, name string) {
		from, to := before.Stack(name), after.Stack(name)
		if from != to && from != "" && to != "" && before.Tenant(name) != after.Tenant(name) {
			list = append(list, Transfer{object, from, to})
		}
	}
	for _, table := range []model.Table{model.Secrets, model.Services, model.Configs, model.Networks, model.Volumes} {
		for o := range s.Whole().All(table) {
			add(table.String()+" "+model.NameOf(o), model.NameOf(o))
		}
	}
	for _, record := range volumes.List(s.Whole(), "") { // data and backups outlive their service
		if volumes.Service(s.Whole(), record) == nil {
			add("the data of the removed replica "+volumes.SlotName(record), record.GetService())
		}
	}
	for _, kept := range []struct{ kind, what string }{
		{model.VariablesKind, "variable set"},
		{model.GitKind, "git connection"},
		{model.MaintenanceKind, "maintenance page"},
		{model.StackCopyKind, "copy record"},
	} {
		for r := range s.Whole().Below(kept.kind) { // these outlive their stack
			stack := strings.TrimPrefix(model.NameOf(r), kept.kind+"/")
			add(kept.what+" "+stack, stack+"_x")
		}
	}
	return list
}

// CheckTransfers rejects a change that hands objects to another tenant as a side effect: because their stack is no longer
// known, or because a user's scope names a part of a team's stack. It also rejects a new stack that would take over an
// object that its former owner still uses, such as a volume that was mounted in advance, or end an HTTPS route.
func CheckTransfers(s *store.Snapshot, before teams.Owners) error {
	after := teams.Of(s)
	for _, t := range Transfers(s, before) {
		if len(t.To) < len(t.From) && slices.Contains(before.Stacks(), t.To) {
			return model.Errorf(model.Precondition, "%s of stack %s would pass to the users of stack %s: remove the objects of %[2]s first, "+
				"or list that stack in the team that is to own them", t.Object, t.From, t.To)
		}
		if team := before.TeamOfStack(t.From); team != nil && after.TeamOfStack(t.To) == nil {
			return model.Errorf(model.Precondition, "%s belongs to team %s, and would be taken from it for stack %s: "+
				"first add that stack to a team (skep team add, skep team set)", t.Object, team.GetName(), t.To)
		}
	}
	for service := range s.Whole().Services() {
		if object := newlyForeign(s, service.GetSpec(), before, after); object != "" {
			return model.Errorf(model.Precondition, "service %s uses %s, which would belong to another team: "+
				"first remove the service, or take the %s out of it", model.NameOf(service), object, strings.Fields(object)[0])
		}
		if !rollout.InProgress(service) || rollout.ShowsRollback(service) {
			continue
		}
		if object := newlyForeign(s, service.GetPreviousSpec(), before, after); object != "" {
			return model.Errorf(model.Precondition, "an automatic rollback of service %s could use %s, which would belong to another team: "+
				"wait until its update has completed", model.NameOf(service), object)
		}
	}
	for t := range s.Whole().Tasks() { // a run of a job, or a task of a paused update, keeps its settings
		if model.Terminal(t.GetStatus().GetState()) {
			continue
		}
		if object := newlyForeign(s, &api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()}, before, after); object != "" {
			return model.Errorf(model.Precondition, "task %s still uses %s, which would belong to another team: "+
				"wait until it has stopped, or remove its service", model.TaskName(t), object)
		}
	}
	return routes.CheckOwners(s, before)
}

// newlyForeign returns an object of a service that a change gives to another team, or "".
func newlyForeign(s *store.Snapshot, spec *api.ServiceSpec, before, after teams.Owners) string {
	for _, object := range after.Foreign(s, spec, true) {
		if !slices.Contains(before.Foreign(s, spec, false), object) {
			return object
		}
	}
	return ""
}

// KeepStacks creates a team for each stack that has lost its last user and would fall to a stack with a shorter name, so
// that removing a user never gives other users more. It returns the names of the teams. IDs are taken from random.
func KeepStacks(tx *store.Tx, random io.Reader, before teams.Owners) ([]string, error) {
	s := tx.Snapshot()
	known := users.Stacks(s)
	remaining := slices.DeleteFunc(slices.Clone(before.Stacks()), func(stack string) bool { return !slices.Contains(known, stack) })
	p := cmp.Or(store.PolicyRecord().Get(s), new(skepv1.SwarmPolicy))
	var names []string
	for _, stack := range before.Stacks() {
		if slices.Contains(known, stack) || stackname.ImageOwner(stack, remaining) == "" {
			continue
		}
		name := stack
		for users.TeamNamed(p, name) != nil {
			name += "-stack"
		}
		p.Teams, names = append(p.Teams, &skepv1.Team{Name: name, Stacks: []string{stack}}), append(names, name)
	}
	if len(names) == 0 {
		return nil, nil
	}
	return names, tx.SetPolicy(random, p)
}
