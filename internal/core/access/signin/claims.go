package signin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
)

// pullRequestTarget is an event of GitHub that forks start, and whose tokens have the claims of the base repository.
const pullRequestTarget = "pull_request_target"

// isPublicEvent reports whether someone without access to a repository can cause an event of GitHub there.
func isPublicEvent(event string) bool {
	return slices.Contains([]string{
		"workflow_run", "issues", "issue_comment", "pull_request_review", "pull_request_review_comment", "discussion",
		"discussion_comment", "fork", "watch", "gollum",
	}, event)
}

// Claims are the members of a token's payload.
type Claims map[string]any

// ParseClaims decodes the payload of a token. Numbers keep all their digits.
func ParseClaims(payload []byte) (Claims, error) {
	d := json.NewDecoder(bytes.NewReader(payload))
	d.UseNumber()
	var claims Claims
	if err := d.Decode(&claims); err != nil {
		return nil, model.Wrap(model.Invalid, err, "read the claims of the token")
	}
	return claims, nil
}

// values returns the value of a claim, or the members of a list, as text. Objects have none.
func (c Claims) values(name string) []string {
	members, isList := c[name].([]any)
	if !isList {
		members = []any{c[name]}
	}
	var values []string
	for _, member := range members {
		switch member.(type) {
		case string, bool, json.Number:
			values = append(values, fmt.Sprint(member))
		}
	}
	return values
}

// text returns the only value of a claim, or "".
func (c Claims) text(name string) string {
	if values := c.values(name); len(values) == 1 {
		return values[0]
	}
	return ""
}

// overageAdvice explains a claim for which isLeftOut is true.
const overageAdvice = "Entra ID does so for a member of more than 200 groups. Have its administrator send only the groups that are " +
	"assigned to the application, or require the claim roles or oid instead"

// isLeftOut reports whether the provider refers to another source in place of a claim. Skep reads no such source.
func (c Claims) isLeftOut(name string) bool {
	sources, _ := c["_claim_names"].(map[string]any)
	return sources[name] != nil && c[name] == nil
}

func (c Claims) hasVerifiedEmail() bool {
	return c.text("email") != "" && c.text("email_verified") == "true"
}

// match returns a Denied error unless the claims satisfy a user's rule. It never contains a value of the rule.
func (c Claims) match(u *skepv1.User) error {
	// IDs come first, so that an outsider cannot guess the other values one by one.
	for _, ids := range []bool{true, false} {
		for _, claim := range u.GetSso().GetClaims() {
			name, want, _ := strings.Cut(claim, "=")
			if isID(name) != ids {
				continue
			}
			if err := c.matchOne(u.GetName(), name, want); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c Claims) matchOne(user, name, want string) error {
	switch values := c.values(name); {
	case len(values) == 0 && c.isLeftOut(name):
		return denyf("the provider has left out the claim %s, which user %s requires: "+overageAdvice, name, user)
	case len(values) == 0:
		return denyf("the token lacks the claim %s, which user %s requires: check its spelling in `skep user ls`, "+
			"and the provider's scopes, or have the provider add it to ID tokens", name, user)
	case !slices.Contains(values, want):
		return denyf("the token's claim %s is %.200q, but user %s requires another value: an admin sees it with `skep user ls`",
			name, strings.Join(values, ", "), user)
	case name == "email" && !c.hasVerifiedEmail():
		return c.explainUnverified(user)
	}
	return nil
}

// explainUnverified returns the error for an email address that is not verified. Some providers never verify one.
func (c Claims) explainUnverified(user string) error {
	const problem = "the provider has not verified the token's email address"
	switch {
	case c.text("email_verified") != "":
		return denyf(problem+": verify it there, or have the provider's administrator mark it as verified; "+
			"otherwise have an admin require groups or sub instead, with `skep user set %s --claim NAME=VALUE`", user)
	case c.text("oid") != "" && c.text("tid") != "":
		return denyf(problem+", and Entra ID verifies none: have an admin require oid, roles or groups instead, "+
			"as in `skep user set %s --claim oid=%s`", user, escape(c.text("oid")))
	}
	return denyf(problem+", and sends no claim email_verified: have an admin require groups or sub instead, "+
		"with `skep user set %s --claim NAME=VALUE`", user)
}

// checkJob applies the restrictions of the CI system that issued the claims.
func (c Claims) checkJob(u *skepv1.User) error {
	switch event := c.text("event_name"); {
	case event == pullRequestTarget:
		return denyf("jobs of the event %s cannot sign in, because forks start them: deploy on another event, such as push", event)
	case isPublicEvent(event) && !requiresAny(u.GetSso(), "event_name"):
		return denyf("outsiders can cause the event %s: deploy on another event, or give user %s the claim event_name=%[1]s",
			event, u.GetName())
	}
	system, found := systemOf(c)
	switch {
	case !found:
		return nil
	case system.isImitatedBy(c):
		if !requiresAny(u.GetSso(), "sub") {
			return denyf("the token has no ID of its repository: have an admin give user %s the claim %s",
				u.GetName(), quoteArgument("sub="+c.text("sub")))
		}
		return nil
	}
	if err := system.checkPinned(u.GetName(), u.GetSso()); err != nil {
		return denyf("%v", err)
	}
	return nil
}

// quoteArgument quotes text for an admin to copy into a shell, which must not expand the name of a branch. Only
// characters that are not printable are lost.
func quoteArgument(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text)
	return printable.Command(text)
}

func denyf(format string, args ...any) error { return model.Errorf(model.Denied, format, args...) }
