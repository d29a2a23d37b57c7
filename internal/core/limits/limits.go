// Package limits enforces quotas: the limits of stacks and the budgets of teams.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. An object counts toward the
// limits of the stack that its name begins with, and toward the budget of the team that owns it.
package limits

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/teams"
)

// Quota is the limits of a stack or the budget of a team.
type Quota struct {
	// Exactly one of Stack and Team is set.
	Stack, Team string
	Most        *skepv1.Amounts
	// Warn is set if exceeding the quota only causes a warning.
	Warn bool

	// holds reports whether the object with a name counts toward the quota.
	holds func(name string) bool
}

// String returns "stack NAME" or "team NAME".
func (q Quota) String() string { return teams.Describe(q.Team, q.Stack) }

// Kind returns "stack" or "team".
func (q Quota) Kind() string {
	kind, _, _ := strings.Cut(q.String(), " ")
	return kind
}

// Command returns the beginning of the command that changes the quota.
func (q Quota) Command() string {
	if q.Team != "" {
		return "skep team set " + q.Team
	}
	return "skep limit set " + q.Stack
}

// Budget returns the quota of a team, which limits nothing if the team has no budget.
func Budget(owners teams.Owners, t *skepv1.Team) Quota {
	return Quota{Team: t.GetName(), Most: t.GetBudget(), Warn: t.GetWarn(), holds: func(name string) bool {
		return owners.Restricts(t.GetName(), "", name)
	}}
}

// Quotas returns the limits of all stacks, then the budgets of all teams.
func Quotas(s *store.Snapshot) []Quota {
	all := All(s)
	if len(all) == 0 && len(s.Policy().GetTeams()) == 0 {
		return nil
	}
	owners := teams.Of(s)
	known := owners.Stacks()
	for _, l := range all {
		known = append(known, stackname.Key(l.GetStack()))
	}
	var list []Quota
	for _, l := range all {
		list = append(list, Quota{Stack: l.GetStack(), Most: l.GetMost(), Warn: l.GetWarn(), holds: func(name string) bool {
			return stackname.Owner(name, known) == stackname.Key(l.GetStack())
		}})
	}
	for _, t := range owners.Policy().GetTeams() {
		if t.GetBudget() != nil {
			list = append(list, Budget(owners, t))
		}
	}
	return list
}

// Of returns the enforced quotas that the object with a name counts toward.
func Of(s *store.Snapshot, name string) []Quota {
	return slices.DeleteFunc(Quotas(s), func(q Quota) bool { return q.Warn || !q.holds(name) })
}

// Used returns the usage of a quota's objects, and a description of each violation.
func Used(s *store.Snapshot, q Quota) (*skepv1.Amounts, []string) {
	var problems []string
	for service := range s.Whole().Services() {
		if q.holds(model.NameOf(service)) {
			problems = append(problems, unbounded(q, service.GetSpec())...)
		}
	}
	slices.Sort(problems)
	total := tallyOf(s, q).sum
	return total.message(), append(problems, excess(q, total)...)
}

func unbounded(q Quota, spec *api.ServiceSpec) []string {
	var problems []string
	for _, a := range missingLimits(q, spec) {
		problems = append(problems, fmt.Sprintf("service %s has no limit of %s", spec.GetAnnotations().GetName(), a))
	}
	return problems
}

func excess(q Quota, total use) []string {
	var problems []string
	for _, a := range Amounts() {
		if most, ok := a.Of(q.Most); ok && total[a] > most {
			problems = append(problems, fmt.Sprintf("%s %s %s, and %s are allowed", a.verb(""), a.Text(total[a]), a.what(), a.Text(most)))
		}
	}
	return problems
}

// Warnings returns the violations of the quotas that only warn, once a service has a spec.
func Warnings(s *store.Snapshot, spec *api.ServiceSpec) []string {
	name := spec.GetAnnotations().GetName()
	var list []string
	for _, q := range Quotas(s) {
		if !q.Warn || !q.holds(name) {
			continue
		}
		t := tallyOf(s, q)
		t.add(s.Get(model.Services, s.IDByName(model.Services, name)), -1)
		t.add(&api.Service{Spec: spec}, 1)
		for _, problem := range slices.Concat(unbounded(q, spec), excess(q, t.sum)) {
			list = append(list, fmt.Sprintf("service %s: the limit of %s warns: %s", name, q, problem))
		}
	}
	return list
}

// MaxTasks returns how many tasks a service may run at once within its quotas, after subtracting the other services. It
// returns nil if there is no limit.
func MaxTasks(s *store.Snapshot, service *api.Service) *uint64 {
	each := useOfTasks(service.GetSpec(), 1)
	var room *uint64
	for _, q := range Of(s, model.NameOf(service)) {
		var others use
		for other := range s.Whole().Services() {
			if other.GetId() != service.GetId() && q.holds(model.NameOf(other)) {
				others.add(useOf(s, other.GetSpec()), 1)
			}
		}
		for _, a := range []Amount{CPUs, Memory, Tasks} {
			most, limited := a.Of(q.Most)
			if !limited || each[a] == 0 {
				continue
			}
			if n := uint64(max(0, most-others[a]) / each[a]); room == nil || n < *room {
				room = &n
			}
		}
	}
	return room
}

// missingLimits returns the amounts that the quota limits and for which the service sets no per-task limit.
func missingLimits(q Quota, spec *api.ServiceSpec) []Amount {
	var missing []Amount
	if _, limited := CPUs.Of(q.Most); limited && cpuLimit(spec) == 0 {
		missing = append(missing, CPUs)
	}
	if _, limited := Memory.Of(q.Most); limited && spec.GetTask().GetResources().GetLimits().GetMemoryBytes() == 0 {
		missing = append(missing, Memory)
	}
	return missing
}
