package ui

import (
	"context"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	admissionrules "github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/users"
)

// policyEvery is how often the teams are fetched.
const policyEvery = 5 * time.Second

func teamsPage(v *view) []section {
	found := remote[*skepv1.ListTeamsResponse]{
		Key: "teams", Every: policyEvery, Wait: patiently,
		Fetch: func(ctx context.Context, c *caller) (*skepv1.ListTeamsResponse, error) {
			return c.skep.ListTeams(ctx, "")
		},
	}.get(v)
	t := table{
		Columns: []column{{"Team", names}, {"Stacks", names}, {"Members", names}, {Name: "CPUs"}, {Name: "Memory"}, {Name: "Tasks"}},
		Empty:   nothing("No teams", "An admin can add one with `skep team add NAME --stack STACK`."),
	}
	if e, is := found.missing("the teams"); is {
		t.Empty = e
	}
	violations := notice{State: Warning, Title: "Policy violations"}
	var list []*skepv1.TeamInfo
	list, t.Pager = paged(v, "page", found.Value.GetTeams())
	for _, info := range list {
		team := info.GetTeam()
		var members []span
		for _, u := range info.GetMembers() {
			members = append(members, line(text(u.GetName()+" "), dim(u.GetRole())))
		}
		cells := []cell{{text(team.GetName())}, linksTo("stack", team.GetStacks()), joined("", members)}
		for _, amount := range []quotas.Amount{quotas.CPUs, quotas.Memory, quotas.Tasks} {
			cells = append(cells, budget(amount, info.GetUsed(), team.GetBudget()))
		}
		t.add(team.GetName(), cells...)
		for _, violation := range info.GetViolations() {
			violations.Lines = append(violations.Lines, prose(strings.TrimPrefix(violation.GetService()+": "+violation.GetText(), ": ")))
		}
	}
	top := notices("violations")
	if len(violations.Lines) > 0 {
		top = notices("violations", violations)
	}
	return append([]section{top, card("teams-card", "Teams", t.block("teams"))}, v.policyCards(found.Value.GetTeams())...)
}

// budget shows how much of an amount a team uses.
func budget(amount quotas.Amount, used, most *skepv1.Amounts) cell {
	n, _ := amount.Of(used)
	limit, limited := amount.Of(most)
	if !limited {
		return cell{text(amount.Text(n)), detail(text("no limit"))}
	}
	return append(meter(float64(n), float64(limit)), detail(text(amount.Text(n)+" of "+amount.Text(limit))))
}

// policyCards lists the users and all rules, or for a user who may not read the policy, the rules of that user's teams.
func (v *view) policyCards(own []*skepv1.TeamInfo) []section {
	rules := table{
		Columns: []column{{Name: "Section"}, {"Rule", names}, {"Settings", prosaic}},
		Empty:   nothing("No rules", "An admin can set rules with `skep policy apply FILE`."),
	}
	add := func(section, name, settings string) {
		rules.add(section+" "+name, cell{text(capitalized(section))}, cell{text(name)}, prose(settings))
	}
	accounts := card("users-card", "")
	if v.needs("GET /skep/v1/policy") != "" {
		rules.Empty = nothing("No rules apply to your teams", "Only admins and auditors can see the policy of the whole swarm.")
		seen := map[string]bool{}
		for _, info := range own {
			for _, e := range info.GetRules() {
				if key := e.GetSection() + " " + e.GetName(); !seen[key] {
					seen[key] = true
					add(e.GetSection(), e.GetName(), e.GetSettings())
				}
			}
		}
	} else {
		accounts = v.usersCard(users.Users(v.s)) // the policy omits users with links
		for _, e := range swarmpolicy.Entries(withDefaultRules(swarmpolicy.Export(v.s))) {
			if e.Section != swarmpolicy.Teams && e.Section != swarmpolicy.Users {
				add(e.Section, e.Name, e.Settings)
			}
		}
	}
	rules.Rows, rules.Pager = paged(v, "rules", rules.Rows)
	return []section{accounts, card("rules-card", "Policy", rules.block("rules"))}
}

// withDefaultRules adds the admission rules that are in effect without a setting to a policy.
func withDefaultRules(p *skepv1.SwarmPolicy) *skepv1.SwarmPolicy {
	rules := admissionrules.FromPolicy(p)
	var all []*skepv1.RuleSetting
	for _, r := range admissionrules.Rules() {
		all = append(all, rules.Settings(r)...)
	}
	p.Admission = all
	return p
}

func (v *view) usersCard(list []*skepv1.User) section {
	t := table{
		Columns: []column{{"User", names}, {Name: "Role"}, {"Scope", prosaic}},
		Empty:   nothing("No users", "Add one with `skep user add NAME`, or with `skep ui link add NAME` for browser access."),
	}
	list, t.Pager = paged(v, "users", list)
	for _, u := range list {
		var scope []span
		for _, team := range u.GetTeams() {
			scope = append(scope, text("Team "+team))
		}
		for _, stack := range u.GetStacks() {
			scope = append(scope, link("Stack "+stack, address("stack", "name", stack)))
		}
		if len(scope) == 0 {
			scope = []span{text("Whole swarm")}
		}
		name := cell{text(u.GetName())}
		if u.GetSso() != nil {
			name = append(name, detail(text("Signs in with "+signin.DescribeRule(u.GetSso()))))
		}
		t.add(u.GetName(), name, cell{text(u.GetRole())}, joined(", ", scope))
	}
	return card("users-card", "Users", t.block("users"))
}
