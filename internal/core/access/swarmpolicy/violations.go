package swarmpolicy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// Warnings returns what the limits, defaults, signature rules and network rules that only warn have to say about a
// service. Admission rules report their own.
func Warnings(s *store.Snapshot, spec *api.ServiceSpec) []string {
	list := quotas.Warnings(s, spec)
	if s.Policy() == nil {
		return list
	}
	for _, text := range warnings(s, teams.Of(s), spec) {
		list = append(list, "service "+spec.GetAnnotations().GetName()+": "+text)
	}
	return list
}

func warnings(s *store.Snapshot, owners teams.Owners, spec *api.ServiceSpec) []string {
	a := spec.GetAnnotations()
	var list []string
	for _, image := range imagespec.ImagesOf(spec.GetTask().GetContainer()) {
		if why := signatures.Warns(s, a.GetName(), image); why != "" {
			list = append(list, why)
		}
	}
	for _, d := range owners.Policy().GetDefaults() {
		if !d.GetWarn() || !owners.Restricts(d.GetTeam(), d.GetStack(), a.GetName()) {
			continue
		}
		h, _ := containeropt.ReadHardening(d.GetValues()) // validated when stored
		gets := owners.Defaults(s.Defaults(), a.GetName()).For(a, spec.GetTask())
		if lacks := (containeropt.Defaults{"": h}).For(a, spec.GetTask()); !gets.Covers(lacks) {
			list = append(list, fmt.Sprintf("the defaults for %s warn that its containers lack %s: set that in the service",
				teams.Describe(d.GetTeam(), d.GetStack()), strings.Join(lacks.Values(), ", ")))
		}
	}
	for _, r := range owners.Policy().GetEgress() {
		if !r.GetWarn() || !owners.Restricts(r.GetTeam(), r.GetStack(), a.GetName()) {
			continue
		}
		rule, _ := netpolicy.ParseEgress(r.GetRule()) // validated when stored
		if has := netpolicy.RulesOf(s.NetPolicy(), owners).EgressOf(a); !has.And(rule).Equal(has) {
			list = append(list, fmt.Sprintf("the egress rule %q for %s warns that the service may connect to more: restrict it with the label %s",
				r.GetRule(), teams.Describe(r.GetTeam(), r.GetStack()), netspec.EgressAlias))
		}
	}
	for _, attachment := range model.NetworksOf(spec) {
		n := s.Whole().Network(attachment.GetTarget())
		if n != nil && Closable(n) && !netspec.Closed(n) && closedBy(owners, model.NameOf(n), true) != nil {
			list = append(list, fmt.Sprintf("a rule for closed networks warns that network %s is open: list its clients in the label %s, "+
				"then run `skep net policy close %[1]s`", model.NameOf(n), netspec.ReachLabel))
		}
	}
	return list
}

// Violations returns what exists in a swarm although its policy would refuse, change or warn of it, sorted by service. It
// reports the services in the snapshot's scope, and the quotas that keep selects.
func Violations(s *store.Snapshot, keep func(quotas.Quota) bool) []*skepv1.PolicyViolation {
	var list []*skepv1.PolicyViolation
	for _, q := range quotas.Quotas(s) {
		if !keep(q) {
			continue
		}
		_, problems := quotas.Used(s, q)
		for _, text := range problems {
			list = append(list, &skepv1.PolicyViolation{Text: fmt.Sprintf("the limit of %s: %s", q, text)})
		}
	}
	rules, defaults := admissionrules.Of(s), s.Defaults()
	for service := range s.Services() {
		name, spec := model.NameOf(service), service.GetSpec()
		texts := slices.Concat(warnings(s, rules.Teams, spec), taskViolations(s, rules.Teams, defaults, service))
		for _, f := range rules.Check(nil, spec) {
			texts = append(texts, FindingText(f))
		}
		for _, image := range imagespec.ImagesOf(spec.GetTask().GetContainer()) {
			if why := signatures.Refuses(s, name, image); why != "" {
				texts = append(texts, "it gets no new tasks: "+why)
			}
		}
		for _, object := range rules.Teams.Foreign(s, spec, true) {
			if kind, used, _ := strings.Cut(object, " "); !rules.Teams.GrantsFor(users.Scope{}, name).Has(kind, used) {
				texts = append(texts, "it uses "+object+", which belongs to another team or stack")
			}
		}
		for _, text := range texts {
			list = append(list, &skepv1.PolicyViolation{Service: name, Text: text})
		}
	}
	for _, site := range routes.Sites(s) {
		for _, f := range site.Faults {
			if model.KindOf(f.Err) == model.Denied {
				list = append(list, &skepv1.PolicyViolation{Service: site.Name(), Text: "its route is not served: " + f.Err.Error()})
			}
		}
	}
	slices.SortStableFunc(list, func(a, b *skepv1.PolicyViolation) int { return cmp.Compare(a.GetService(), b.GetService()) })
	return list
}

// FindingText describes the violation of an admission rule, without the service.
func FindingText(f admissionrules.Finding) string {
	return fmt.Sprintf("rule %s: %s: %s", within(f.Rule, f.Team, ""), f.What, f.Instead)
}

// taskViolations reports running tasks that lack a default, or are on nodes that their team may not use.
func taskViolations(s *store.Snapshot, owners teams.Owners, defaults containeropt.Defaults, service *api.Service) []string {
	a := service.GetSpec().GetAnnotations()
	gets, team := owners.Defaults(defaults, a.GetName()).For(a, service.GetSpec().GetTask()), owners.Team(a.GetName())
	allowed, _ := constraint.ParseConstraints(team.GetNodes()) // validated when stored
	var list []string
	for t := range s.TasksByService(service.GetId()) {
		n := s.Node(t.GetNodeId())
		if !orch.Runs(t, n) {
			continue
		}
		if !containeropt.HardeningOf(t).Covers(gets) {
			list = append(list, fmt.Sprintf("its running tasks lack the defaults %s: new tasks get them (skep restart %s)",
				strings.Join(gets.Values(), ", "), a.GetName()))
		}
		if !constraint.MatchAll(allowed, n) {
			then := "its next task starts elsewhere"
			if volumespec.HasLocalVolume(t.GetSpec()) {
				then = "its data is there, and its next task cannot start on it"
			}
			list = append(list, fmt.Sprintf("it runs on node %s, which team %s may not use: %s", model.NodeName(n), team.GetName(), then))
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}
