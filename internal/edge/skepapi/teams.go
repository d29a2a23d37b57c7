package skepapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/policy"
	"github.com/skep-dev/skep/internal/core/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/trust"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// maxPolicy bounds a policy file, in bytes. What it sets for teams is stored in one raft entry.
const maxPolicy = 1 << 20

func (a *API) teamEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/teams", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc:   "Lists the teams with their members, usage, rules and violations.",
			Query: []Param{{"name", String, "Only this team."}},
		}, skepv1.NewSwarmPoliciesClient, skepv1.SwarmPoliciesClient.ListTeams, func(r *http.Request, req *skepv1.ListTeamsRequest) {
			req.Name = r.URL.Query().Get("name")
		}),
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
	}
}

func changeTeam(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.ChangeTeamRequest) (*skepv1.PolicyPlan, error) {
	authz.SetObject(r, req.GetTeam().GetName())
	plan, err := skepv1.NewSwarmPoliciesClient(leader).ChangeTeam(ctx, req)
	if err != nil {
		return nil, err
	}
	recordPlan(r, plan)
	return plan, nil
}

// applyPolicy first fetches the signatures of the service images that the rules cover, so that their tasks can still start.
func (a *API) applyPolicy(r *http.Request, req *skepv1.ApplyPolicyRequest) (*skepv1.PolicyPlan, error) {
	if err := a.checkSettings(req); err != nil {
		return nil, err
	}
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
		if pattern, err := trust.Pattern(rule.GetImages()); err == nil && len(rule.GetKeys()) > 0 { // the leader reports errors
			patterns = append(patterns, pattern)
		}
	}
	req.Found, warnings = a.Images.SignaturesFor(r.Context(), slices.Collect(seen.Services()), patterns...)
	ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
	defer cancel()
	plan, err := skepv1.NewSwarmPoliciesClient(leader).ApplyPolicy(ctx, req)
	if err != nil {
		return nil, err
	}
	recordPlan(r, plan)
	for _, text := range warnings {
		plan.Notes = append(plan.Notes, "no signatures found: "+text)
	}
	found, err := a.rootUsers(r, seen, policy.FromPolicy(plan.GetPolicy()))
	before := policy.Of(seen)
	for service, findings := range found {
		for _, f := range findings {
			had := slices.ContainsFunc(before.RootFindings(service, ""), func(old policy.Finding) bool { return old.Team == f.Team })
			plan.Violations = append(plan.Violations, &skepv1.PolicyViolation{Service: service, Text: swarmpolicy.FindingText(f), New: !had})
		}
	}
	slices.SortStableFunc(plan.GetViolations(), func(a, b *skepv1.PolicyViolation) int { return cmp.Compare(a.GetService(), b.GetService()) })
	return plan, err
}

// recordPlan puts the changes of a policy into the audit record.
func recordPlan(r *http.Request, plan *skepv1.PolicyPlan) {
	var texts []string
	for _, c := range plan.GetChanges() {
		texts = append(texts, swarmpolicy.ChangeText(c))
	}
	authz.SetChange(r, cmp.Or(strings.Join(texts, " | "), "nothing"))
}
