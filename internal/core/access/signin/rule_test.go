package signin_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
)

// wantError checks that err contains a text, or is nil if that is empty.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("got %v, want %q", err, text)
	}
}

func TestRules(t *testing.T) {
	providers := map[string]*skepv1.IdentityProvider{
		"github": {Issuer: "https://token.actions.githubusercontent.com"},
		"server": {Issuer: "https://git.example.com/_services/token"},
		"gitlab": {Issuer: "https://gitlab.com"},
		"other":  {Issuer: "https://ci.example.com"},
		"corp":   {Issuer: "https://gitlab.com", ClientId: "skep"},
	}
	for _, c := range []struct{ provider, claims, want string }{
		{"github", "repository_id=1", ""},
		{"github", "repository_owner_id=1,repository=a/b", ""},
		{"github", "repository=a/b,environment=production", "repository_id or repository_owner_id"},
		{"github", "actor_id=1", "repository_id or repository_owner_id"},
		{"github", "repository_id=1,event_name=pull_request_target", "forks start them"},
		{"server", "sub=repo:a/b", "repository_id or repository_owner_id"},
		{"gitlab", "namespace_id=1", ""},
		{"gitlab", "project_path=a/b", "project_id or namespace_id"},
		{"other", "sub=a=b", ""},
		{"other", "ref=main", "another project could have the same ref"},
		{"corp", "groups=Shop Admins", ""},
		{"corp", "preferred_username=alice,email_verified=true,aud=skep", "a claim that the provider assigns"},
		{"corp", "", "everyone with a token"},
		{"corp", "groups", "must be NAME=VALUE"},
		{"corp", "groups=", "must be NAME=VALUE"},
		{"corp", "groups = shop", "must be NAME=VALUE"},
		{"corp", "groups=a\x1b[2J", "must be NAME=VALUE"},
		{"corp", "email=*@example.com", "must match exactly"},
		{"", "groups=shop", "no provider"},
		{"missing", "groups=shop", `no identity provider "missing"`},
	} {
		t.Run(c.provider+" "+c.claims, func(t *testing.T) {
			rule := &skepv1.SignInRule{Provider: c.provider, Claims: strings.FieldsFunc(c.claims, func(r rune) bool { return r == ',' })}
			_, err := signin.CheckRule("u", rule, providers[c.provider])
			wantError(t, err, c.want)
		})
	}
}

func TestWarningOfAnyBranch(t *testing.T) {
	for claims, want := range map[string]int{
		"repository_id=1": 1, "repository_id=1 ref=refs/heads/main": 0, "groups=shop": 0,
		"project_id=1": 1, "project_id=1 ref=main": 1, "project_id=1 ref_protected=true": 0,
	} {
		if got := signin.Warnings(&skepv1.SignInRule{Claims: strings.Fields(claims)}); len(got) != want {
			t.Errorf("%s: %q", claims, got)
		}
	}
}

func TestInvalidProviders(t *testing.T) {
	const issuer = "https://id.example.com"
	for p, want := range map[*skepv1.IdentityProvider]string{
		{Name: "a/b", Issuer: issuer}:                                          "a name has",
		{Name: "p", Issuer: "http://id.example.com"}:                           "https://",
		{Name: "p", Issuer: "https://a:b@id.example.com"}:                      "without credentials",
		{Name: "p", Issuer: issuer + "?x"}:                                     "query",
		{Name: "p", Issuer: issuer, Scopes: []string{"groups"}}:                "only people",
		{Name: "p", Issuer: issuer, ClientId: "c", Scopes: []string{"a b"}}:    "not a scope",
		{Name: "p", Issuer: issuer, Ca: []byte("text")}:                        "not a certificate",
		{Name: "p", Issuer: issuer, Ca: []byte("-----BEGIN PRIVATE KEY-----")}: "private key",
	} {
		wantError(t, signin.CheckProvider(p), want)
	}
}

// FuzzIdentity checks that no claim can imitate another caller, or be more than text.
func FuzzIdentity(f *testing.F) {
	f.Add(`{"sub":"1","preferred_username":"x) gid=0 (<b>\u001b\n\u202e"}`)
	f.Add(`{"sub":["a"],"repository":"` + strings.Repeat("é", 300) + `","run_id":1e400,"actor":{}}`)
	f.Fuzz(func(t *testing.T, payload string) {
		claims, err := signin.ParseClaims([]byte(payload))
		if err != nil {
			return
		}
		for _, p := range []*skepv1.IdentityProvider{{}, {ClientId: "skep"}} {
			identity := signin.Identity(p, claims)
			isUnsafe := func(r rune) bool { return r < ' ' || r > '~' || strings.ContainsRune(`<>&"'()=`, r) }
			if who := users.Who("u", identity); strings.ContainsFunc(identity, isUnsafe) || len(who) > 256 || model.CallerName(who) != who {
				t.Errorf("the caller is %q", who)
			}
		}
	})
}
