// Package quotas enforces quotas: the limits of stacks and the budgets of teams.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. An object counts toward the
// limits of the stack that its name begins with, and toward the budget of the team that owns it.
package quotas

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Quota is the limits of a stack or the budget of a team.
type Quota struct {
	// Exactly one of Stack and Team is set.
	Stack, Team string
	Most        *skepv1.Amounts
	// Warn is set if exceeding the quota only causes a warning.
	Warn bool

	// holds reports whether the object with a name counts toward the quota. All such names fit one of stacks.
	holds  func(name string) bool
	stacks []string
}

// objects returns the records of a table that count toward the quota, whatever the snapshot's scope.
func (q Quota) objects(s *store.Snapshot, table model.Table) []model.Object {
	var list []model.Object
	for _, stack := range q.stacks {
		list = slices.AppendSeq(list, s.Whole().WithNamePrefix(table, stack+"_"))
	}
	return slices.DeleteFunc(store.SortByID(list), func(o model.Object) bool { return !q.holds(model.NameOf(o)) })
}

// services is objects for services.
func (q Quota) services(s *store.Snapshot) (list []*api.Service) {
	for _, o := range q.objects(s, model.Services) {
		list = append(list, s.Whole().Service(o.GetId()))
	}
	return list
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
	return Quota{Team: t.GetName(), Most: t.GetBudget(), Warn: t.GetWarn(), stacks: t.GetStacks(), holds: func(name string) bool {
		return owners.Restricts(t.GetName(), "", name)
	}}
}

// stackQuota returns the quota for the limits of a stack.
func stackQuota(s *store.Snapshot, l *skepv1.StackLimit) Quota {
	key := stackname.Key(l.GetStack())
	return Quota{Stack: l.GetStack(), Most: l.GetMost(), Warn: l.GetWarn(), stacks: []string{key}, holds: func(name string) bool {
		return limitedStack(s, name) == key
	}}
}

// limitedStack returns the key of the stack whose limits apply to the object with a name, or "". That is the longest one
// that fits the name, unless a longer one has an owner.
func limitedStack(s *store.Snapshot, name string) string {
	owner := teams.Of(s).Stack(name)
	for _, stack := range slices.Backward(stackname.Candidates(name)) {
		if len(stack) >= len(owner) && records().Resource(s.Whole(), stack) != nil {
			return stack
		}
	}
	return ""
}

// Quotas returns the limits of all stacks, then the budgets of all teams.
func Quotas(s *store.Snapshot) []Quota {
	var list []Quota
	for _, l := range All(s) {
		list = append(list, stackQuota(s, l))
	}
	for _, t := range s.Policy().GetTeams() {
		if t.GetBudget() != nil {
			list = append(list, Budget(teams.Of(s), t))
		}
	}
	return list
}

// quotasOf returns the quotas that the object with a name counts toward: its stack's, then its team's.
func quotasOf(s *store.Snapshot, name string) (list []Quota) {
	if l := Find(s, limitedStack(s, name)); l != nil {
		list = append(list, stackQuota(s, l))
	}
	if t := teams.Of(s).Team(name); t.GetBudget() != nil {
		list = append(list, Budget(teams.Of(s), t))
	}
	return list
}

// Applies reports whether the object with a name counts toward any quota.
func Applies(s *store.Snapshot, name string) bool { return len(quotasOf(s, name)) > 0 }

// Of returns the enforced quotas that the object with a name counts toward.
func Of(s *store.Snapshot, name string) []Quota {
	return slices.DeleteFunc(quotasOf(s, name), func(q Quota) bool { return q.Warn })
}

// Used returns the usage of a quota's objects, and a description of each violation.
func Used(s *store.Snapshot, q Quota) (*skepv1.Amounts, []string) {
	var problems []string
	for _, service := range q.services(s) {
		problems = append(problems, unbounded(q, service.GetSpec())...)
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
	for _, q := range quotasOf(s, name) {
		if !q.Warn {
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
		for _, other := range q.services(s) {
			if other.GetId() != service.GetId() {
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
