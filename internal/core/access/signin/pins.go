package signin

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// ciSystem describes the tokens of a CI system at which anyone can get one, and whose names can change owners.
type ciSystem struct {
	name string
	// pins are the claims with permanent IDs, one of which a rule must require.
	pins []string
	// project, run and actor are the claims that identify a job.
	project, run, actor string
	hasIssuer           func(issuer string) bool
	// hasImitators is true if other systems issue the same claims without the pins, as Forgejo does with those of GitHub.
	hasImitators bool
}

func ciSystems() []ciSystem {
	return []ciSystem{
		{
			name: "GitHub", pins: []string{"repository_id", "repository_owner_id"}, project: "repository", run: "run_id", actor: "actor",
			hasImitators: true,
			hasIssuer: func(issuer string) bool {
				return strings.HasPrefix(issuer, "https://token.actions.") || strings.HasSuffix(issuer, "/_services/token")
			},
		},
		{
			name: "GitLab", pins: []string{"project_id", "namespace_id"}, project: "project_path", run: "job_id", actor: "user_login",
			hasIssuer: func(issuer string) bool { return strings.HasPrefix(issuer, "https://gitlab.") },
		},
	}
}

// systemOf recognizes a CI system by a token's claims, because a self-hosted one can have any address.
func systemOf(claims Claims) (_ ciSystem, found bool) {
	for _, system := range ciSystems() {
		if claims.text(system.project) != "" && claims.text(system.run) != "" {
			return system, true
		}
	}
	return ciSystem{}, false
}

// isImitatedBy reports whether claims that resemble those of the system are from another, which has no IDs to require.
func (c ciSystem) isImitatedBy(claims Claims) bool {
	hasPin := slices.ContainsFunc(c.pins, func(pin string) bool { return claims[pin] != nil })
	return c.hasImitators && !hasPin && !c.hasIssuer(claims.text("iss"))
}

func (c ciSystem) checkPinned(user string, rule *skepv1.SignInRule) error {
	if requiresAny(rule, c.pins...) {
		return nil
	}
	return model.Invalidf("user %s: anyone can get a token from %s, and names can change owners: require the claim %s",
		user, c.name, strings.Join(c.pins, " or "))
}

// checkPinned rejects a rule that has only claims which an outsider can obtain.
func checkPinned(user string, rule *skepv1.SignInRule, p *skepv1.IdentityProvider) error {
	if ForPeople(p) {
		if !slices.ContainsFunc(claimNames(rule), isAssigned) {
			return model.Invalidf("user %s: people choose or share the values of %s: "+
				"require a claim that the provider assigns, such as groups, email or sub", user, strings.Join(claimNames(rule), ", "))
		}
		return nil
	}
	if slices.Contains(rule.GetClaims(), "event_name="+pullRequestTarget) {
		return model.Invalidf("user %s: jobs of the event %s cannot sign in, because forks start them: use another event",
			user, pullRequestTarget)
	}
	for _, system := range ciSystems() {
		if system.hasIssuer(p.GetIssuer()) {
			return system.checkPinned(user, rule)
		}
	}
	if !slices.ContainsFunc(claimNames(rule), isID) {
		return model.Invalidf("user %s: a job of another project could have the same %s: require sub, or an ID such as project_id. "+
			"If provider %s is for people, it needs --client-id", user, strings.Join(claimNames(rule), ", "), p.GetName())
	}
	return nil
}

// isID reports whether a claim identifies something that the jobs of other projects do not share.
func isID(claim string) bool {
	of, hasSuffix := strings.CutSuffix(strings.ReplaceAll(claim, "-", "_"), "_id")
	return claim == "sub" || hasSuffix && !slices.Contains([]string{"client", "runner", "agent"}, of)
}

// isAssigned reports whether a claim is neither part of the protocol nor of the profile that people edit themselves.
func isAssigned(claim string) bool {
	const profile = "name given_name family_name middle_name nickname preferred_username profile picture website gender birthdate " +
		"zoneinfo locale address updated_at email_verified phone_number phone_number_verified"
	return !isProtocol(claim) && !slices.Contains(strings.Fields(profile), claim)
}

// isProtocol reports whether a claim describes a token rather than its subject.
func isProtocol(claim string) bool {
	return slices.Contains(strings.Fields("iss aud azp exp iat nbf jti nonce auth_time acr amr at_hash sid typ ver scope client_id"), claim)
}

// Warnings returns what an admin should know about a valid rule.
func Warnings(rule *skepv1.SignInRule) []string {
	// GitLab's ref is a bare name, which a tag can have too.
	hasFullRef := slices.ContainsFunc(rule.GetClaims(), func(claim string) bool { return strings.HasPrefix(claim, "ref=refs/") })
	limitsBranches := hasFullRef || requiresAny(rule, "ref_path", "ref_protected", "environment", "sub", "workflow_ref", "job_workflow_ref")
	for _, system := range ciSystems() {
		if requiresAny(rule, system.pins...) && !limitsBranches {
			return []string{"a job on any branch or tag may sign in: to limit that, also require the claim ref_protected or environment"}
		}
	}
	return nil
}
