// Package teamadmin implements skepv1.SwarmPoliciesServer: teams, and the export and import of the swarm's whole policy.
// It has no state of its own.
package teamadmin

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/netpolicy"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.SwarmPoliciesServer.
type Server struct {
	skepv1.UnimplementedSwarmPoliciesServer

	editor policyedit.Editor
}

// New returns a Server that takes IDs from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{editor: policyedit.New(all, random)}
}

// GetPolicy returns the swarm's whole policy.
func (o *Server) GetPolicy(ctx context.Context, _ *skepv1.GetPolicyRequest) (*skepv1.GetPolicyResponse, error) {
	s, err := o.editor.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.GetPolicyResponse{Policy: swarmpolicy.Export(s)}, nil
}

// ApplyPolicy replaces sections of the policy.
func (o *Server) ApplyPolicy(ctx context.Context, req *skepv1.ApplyPolicyRequest) (*skepv1.PolicyPlan, error) {
	var admins []string
	given := new(skepv1.SwarmPolicy)
	result, err := o.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(s *store.Snapshot, p *skepv1.SwarmPolicy) error {
			admins = activeAdmins(s)
			if req.GetPolicy() != nil {
				given = model.Clone(req.GetPolicy())
			}
			return swarmpolicy.Replace(p, given, req.GetSections())
		},
		Then: func(tx *store.Tx) error {
			if err := checkAdmins(ctx, tx.Snapshot(), admins); err != nil {
				return err
			}
			if err := netpolicy.CheckEnforced(tx); err != nil {
				return err
			}
			return signatures.KeepAll(tx, o.editor.Random, req.GetFound())
		},
	})
	if err != nil {
		return nil, err
	}
	plan := planOf(result)
	if slices.Contains(req.GetSections(), swarmpolicy.ClosedNetworks) {
		for _, name := range swarmpolicy.ClosedWithoutRule(result.After) {
			plan.Notes = append(plan.Notes,
				fmt.Sprintf("network %s stays closed although the file does not list it: `skep net policy open %[1]s` opens it", name))
		}
	}
	return plan, nil
}

// PlanPolicy is ApplyPolicy as a dry run.
func (o *Server) PlanPolicy(ctx context.Context, req *skepv1.ApplyPolicyRequest) (*skepv1.PolicyPlan, error) {
	req.DryRun = true
	return o.ApplyPolicy(ctx, req)
}

// activeAdmins returns the names of the admins who have a valid certificate or a login file.
func activeAdmins(s *store.Snapshot) []string {
	var names []string
	for _, u := range users.Users(s) {
		if u.GetRole() == users.Admin.String() && users.HasValidFile(u, time.Now()) {
			names = append(names, u.GetName())
		}
	}
	return names
}

// checkAdmins rejects a policy that locks out the last of the former admins, or removes the caller.
func checkAdmins(ctx context.Context, s *store.Snapshot, former []string) error {
	if len(former) > 0 && len(activeAdmins(s)) == 0 {
		return model.Errorf(model.Precondition, "the policy would leave no admin who can sign in: keep %s with the role admin, "+
			"or first add another admin with `skep user add`", health.FewOf(former))
	}
	if me := wire.PrincipalOf(ctx).GetUser(); me != "" && users.Find(s, me) == nil {
		return model.Errorf(model.Precondition, "the policy would remove you, user %s: keep that user, or have another admin apply it", me)
	}
	if _, err := users.AccessOf(s, wire.PrincipalOf(ctx)); err != nil {
		return model.Errorf(model.Precondition, "the policy would revoke your certificate, user %s: "+
			"keep the sso and the claims of that user, or have another admin apply it", wire.PrincipalOf(ctx).GetUser())
	}
	return nil
}

// planOf describes a change of the policy and its consequences.
func planOf(r policyedit.Result) *skepv1.PolicyPlan {
	before, after := r.Before, r.After
	all := func(quotas.Quota) bool { return true }
	plan := &skepv1.PolicyPlan{Changes: r.Changes, Policy: swarmpolicy.Export(after), Violations: swarmpolicy.Violations(after, all)}
	had := map[[2]string]bool{}
	for _, v := range swarmpolicy.Violations(before, all) {
		had[[2]string{v.GetService(), v.GetText()}] = true
	}
	for _, v := range plan.GetViolations() {
		v.New = !had[[2]string{v.GetService(), v.GetText()}]
	}
	for _, t := range swarmpolicy.Transfers(after, teams.Of(before)) {
		plan.Notes = append(plan.Notes, fmt.Sprintf("%s passes from stack %s to stack %s", t.Object, t.From, t.To))
	}
	plan.Notes = append(plan.Notes, teamChanges(before, after)...)
	for _, u := range users.Users(after) {
		plan.Notes = append(plan.Notes, userNotes(users.Find(before, u.GetName()), u)...)
	}
	for _, t := range plan.GetPolicy().GetTeams() {
		if len(nodesOf(after, t)) == 0 {
			plan.Notes = append(plan.Notes,
				fmt.Sprintf("no node matches %s, so no task of team %s can start", strings.Join(t.GetNodes(), ", "), t.GetName()))
		}
	}
	plan.Notes = append(plan.Notes, netpolicy.Consequences(before, after)...)
	return plan
}

// userNotes describes the consequences of adding a user, for whom old is nil, or of changing how a user signs in.
func userNotes(old, u *skepv1.User) []string {
	var notes []string
	if old != nil {
		if proto.Equal(old.GetSso(), u.GetSso()) {
			return nil
		}
		notes = append(notes, fmt.Sprintf("all certificates of user %s are revoked, because its sso or claims change", u.GetName()))
	}
	switch {
	case len(u.GetCertificates()) > 0:
	case u.GetSso() != nil:
		notes = append(notes, fmt.Sprintf("user %s has no login file yet: `skep user renew %[1]s` writes it", u.GetName()))
	default:
		notes = append(notes, fmt.Sprintf("user %s has no certificate yet: `skep user renew %[1]s` writes the file", u.GetName()))
	}
	for _, warning := range signin.Warnings(u.GetSso()) {
		notes = append(notes, "user "+u.GetName()+": "+warning)
	}
	return notes
}

// teamChanges names the services that leave a team, and with it the team's rules.
func teamChanges(before, after *store.Snapshot) []string {
	was, now := teams.Of(before), teams.Of(after)
	left := map[string][]string{}
	for service := range after.Services() {
		name := model.NameOf(service)
		if team := was.Team(name).GetName(); team != "" && team != now.Team(name).GetName() {
			left[team] = append(left[team], name)
		}
	}
	var notes []string
	for _, team := range slices.Sorted(maps.Keys(left)) {
		slices.Sort(left[team])
		notes = append(notes,
			fmt.Sprintf("the budget, nodes, rules and isolation of team %s no longer apply to %s", team, health.FewOf(left[team])))
	}
	return notes
}
