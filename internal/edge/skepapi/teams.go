package skepapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// maxPolicy bounds a policy file, in bytes. What it sets for teams is stored in one raft entry.
const maxPolicy = 1 << 20

func (a *API) teamEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/teams", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc:   "Lists the teams with their members, usage, rules and violations.",
			Query: []Param{{"name", String, "Only this team."}},
		}, a.listTeams),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/teams", Role: users.Admin, MaxBody: mediumBody,
			Summary: "changed team",
			Doc:     "Creates, changes or removes a team, or previews the effect.",
		}, changeTeam),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/policy", Role: users.Auditor,
			Summary: "exported the policy",
			Doc:     "Returns the whole policy: teams, users without keys, limits and all rules.",
		}, skepv1.NewSwarmPoliciesClient, skepv1.SwarmPoliciesClient.GetPolicy, nil),
		handle(Endpoint{
			Pattern: "POST /skep/v1/policy", Role: users.Admin, MaxBody: maxPolicy,
			Summary: "applied a policy",
			Doc:     "Replaces sections of the policy in one transaction, or previews the effect.",
		}, a.applyPolicy),
		handle(Endpoint{
			Pattern: "POST /skep/v1/policy/plan", Role: users.Auditor, MaxBody: maxPolicy,
			Summary: "planned a policy",
			Doc:     "Previews the effect of `POST /skep/v1/policy`.",
		}, func(r *http.Request, req *skepv1.ApplyPolicyRequest) (*skepv1.PolicyPlan, error) {
			req.DryRun = true
			authz.SetDryRun(r.Context(), true)
			return a.applyPolicy(r, req)
		}),
	}
}

func (a *API) listTeams(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.ListTeamsResponse, error) {
	list, err := skepv1.NewSwarmPoliciesClient(leader).ListTeams(ctx, &skepv1.ListTeamsRequest{Name: r.URL.Query().Get("name")})
	if err != nil || len(list.GetTeams()) == 0 {
		return list, err
	}
	seen, err := cluster.View(r.Context(), a.Manager)
	if err != nil {
		return nil, err
	}
	rules := admissionrules.Of(seen)
	found, err := a.rootUsers(r, seen, rules)
	for _, info := range list.GetTeams() {
		own := maps.Clone(found)
		maps.DeleteFunc(own, func(service string, _ []admissionrules.Finding) bool {
			return !rules.Teams.Restricts(info.GetTeam().GetName(), "", service)
		})
		info.Violations = withRootUsers(info.GetViolations(), own, rules)
	}
	return list, err
}

func changeTeam(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.ChangeTeamRequest,
) (*skepv1.PolicyPlan, error) {
	authz.SetObject(r.Context(), req.GetTeam().GetName())
	plan, err := skepv1.NewSwarmPoliciesClient(leader).ChangeTeam(ctx, req)
	if err != nil {
		return nil, err
	}
	recordPlan(r, plan)
	return plan, nil
}

// applyPolicy first fetches the signatures of the service images that the rules cover, so that their tasks can still
// start.
func (a *API) applyPolicy(r *http.Request, req *skepv1.ApplyPolicyRequest) (*skepv1.PolicyPlan, error) {
	leader, err := a.Manager.Conn()
	if err != nil {
		return nil, err
	}
	seen, err := cluster.View(r.Context(), a.Manager)
	if err != nil {
		return nil, err
	}
	var patterns, warnings []string
	for _, rule := range req.GetPolicy().GetTrust() {
		if pattern, err := signatures.Pattern(rule.GetImages()); err == nil && len(rule.GetKeys()) > 0 { // the leader reports errors
			patterns = append(patterns, pattern)
		}
	}
	req.Found, warnings = a.Images.SignaturesFor(r.Context(), slices.Collect(seen.Services()), patterns...)
	ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
	defer cancel()
	send := skepv1.NewSwarmPoliciesClient(leader).ApplyPolicy
	if req.GetDryRun() {
		send = skepv1.NewSwarmPoliciesClient(leader).PlanPolicy
	}
	plan, err := send(ctx, req)
	if err != nil {
		return nil, err
	}
	recordPlan(r, plan)
	for _, text := range warnings {
		plan.Notes = append(plan.Notes, "no signatures found: "+text)
	}
	found, err := a.rootUsers(r, seen, admissionrules.FromPolicy(plan.GetPolicy()))
	plan.Violations = withRootUsers(plan.GetViolations(), found, admissionrules.Of(seen))
	return plan, err
}

// withRootUsers adds the findings of rootUsers to violations. They are new unless the rules before had them too.
func withRootUsers(
	list []*skepv1.PolicyViolation, found map[string][]admissionrules.Finding, before admissionrules.Set,
) []*skepv1.PolicyViolation {
	for service, findings := range found {
		for _, f := range findings {
			had := slices.ContainsFunc(before.RootFindings(service, ""), func(old admissionrules.Finding) bool { return old.Team == f.Team })
			list = append(list, &skepv1.PolicyViolation{Service: service, Text: swarmpolicy.FindingText(f), New: !had})
		}
	}
	slices.SortStableFunc(list, func(a, b *skepv1.PolicyViolation) int { return cmp.Compare(a.GetService(), b.GetService()) })
	return list
}

// recordPlan puts the changes of a policy into the audit record.
func recordPlan(r *http.Request, plan *skepv1.PolicyPlan) {
	var texts []string
	for _, c := range plan.GetChanges() {
		texts = append(texts, swarmpolicy.ChangeText(c))
	}
	authz.SetChange(r.Context(), cmp.Or(strings.Join(texts, " | "), "nothing"))
}
