package signin

import (
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// The bounds of a rule.
const (
	maxClaims     = 32
	maxClaimBytes = 1024
)

// ReadRule validates the form of a user's rule, and returns it with its claims sorted.
func ReadRule(user string, given *skepv1.SignInRule) (*skepv1.SignInRule, error) {
	switch n := len(given.GetClaims()); {
	case given.GetProvider() == "":
		return nil, model.Invalidf("user %s has claims, but no provider: name one of `skep sso ls` with --sso, or the key sso", user)
	case n == 0:
		return nil, model.Invalidf("user %s has no claims, so everyone with a token of the provider could sign in: "+
			"require one, such as groups=NAME or repository_id=ID", user)
	case n > maxClaims:
		return nil, model.Invalidf("user %s has %d claims: require at most %d", user, n, maxClaims)
	}
	for _, claim := range given.GetClaims() {
		name, value, _ := strings.Cut(claim, "=")
		switch {
		case len(claim) > maxClaimBytes:
			return nil, model.Invalidf("user %s: a claim has %d bytes: use one of at most %d", user, len(claim), maxClaimBytes)
		case !asciiWord.MatchString(name) || !isClaimValue(value):
			return nil, model.Invalidf("user %s: the claim %q must be NAME=VALUE, without spaces around them", user, claim)
		case strings.Contains(value, "*"):
			return nil, model.Invalidf("user %s: the claim %q has a pattern, but claims must match exactly: add a user for each value", user, claim)
		}
	}
	claims := slices.Compact(slices.Sorted(slices.Values(given.GetClaims())))
	return &skepv1.SignInRule{Provider: strings.ToLower(given.GetProvider()), Claims: claims}, nil
}

func isClaimValue(text string) bool {
	isHidden := func(r rune) bool { return !unicode.IsPrint(r) }
	return text != "" && text == strings.TrimSpace(text) && !strings.ContainsFunc(text, isHidden)
}

// CheckRule validates a user's rule for a provider, which is nil if it does not exist. It returns the rule as ReadRule
// does.
func CheckRule(user string, given *skepv1.SignInRule, p *skepv1.IdentityProvider) (*skepv1.SignInRule, error) {
	rule, err := ReadRule(user, given)
	if err != nil {
		return nil, err
	}
	if p == nil {
		return nil, ProviderNotFound(rule.GetProvider())
	}
	return rule, checkPinned(user, rule, p)
}

// SetRule gives a user a rule, or none if it is nil. A change revokes all of the user's certificates. The caller stores
// the user.
func SetRule(s *store.Snapshot, random io.Reader, u *skepv1.User, given *skepv1.SignInRule) error {
	switch {
	case proto.Equal(given, u.GetSso()):
		return nil
	case given == nil:
		u.Sso, u.SessionEpoch, u.Certificates = nil, "", nil
		return nil
	case users.LinkOf(u) != nil:
		return model.Invalidf("user %s has a link to the web UI, which cannot use single sign-on: add another user", u.GetName())
	}
	rule, err := CheckRule(u.GetName(), given, Providers().Get(s.Whole(), given.GetProvider()))
	if err != nil || proto.Equal(rule, u.GetSso()) {
		return err
	}
	if u.GetSso() == nil {
		u.Certificates, u.SelfRenew = nil, false
	}
	u.Sso = rule
	return Revoke(u, random)
}

// DescribeRule returns a rule as in "github: environment=production repository_id=4711", or "" for nil.
func DescribeRule(rule *skepv1.SignInRule) string {
	if rule == nil {
		return ""
	}
	words := []string{rule.GetProvider() + ":"}
	for _, claim := range rule.GetClaims() {
		if strings.ContainsAny(claim, ` ";`) {
			claim = strconv.Quote(claim)
		}
		words = append(words, claim)
	}
	return strings.Join(words, " ")
}

// claimNames returns the names of the claims that a rule requires.
func claimNames(rule *skepv1.SignInRule) []string {
	var names []string
	for _, claim := range rule.GetClaims() {
		name, _, _ := strings.Cut(claim, "=")
		names = append(names, name)
	}
	return names
}

// requiresAny reports whether a rule requires one of the claims with the given names.
func requiresAny(rule *skepv1.SignInRule, names ...string) bool {
	return slices.ContainsFunc(claimNames(rule), func(name string) bool { return slices.Contains(names, name) })
}
