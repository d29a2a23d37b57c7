package fakeidp

import (
	"crypto/rand"
	"encoding/json"
	"maps"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/signin"
)

// Claims are the payload of a token.
type Claims map[string]any

// With returns a copy with further claims. A nil value removes one.
func (c Claims) With(more Claims) Claims {
	out := maps.Clone(c)
	maps.Copy(out, more)
	maps.DeleteFunc(out, func(_ string, value any) bool { return value == nil })
	return out
}

// Verified returns the claims as a token that has passed verification, for tests without a network.
func (c Claims) Verified(t *testing.T) signin.Token {
	t.Helper()
	payload, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	claims, err := signin.ParseClaims(payload)
	if err != nil {
		t.Fatal(err)
	}
	issued, _ := c["iat"].(int64)
	expiry, _ := c["exp"].(int64)
	return signin.Token{Payload: payload, Claims: claims, IssuedAt: time.Unix(issued, 0), Expiry: time.Unix(expiry, 0)}
}

// NewCSR returns a certificate request for a new key.
func NewCSR(t *testing.T) []byte {
	t.Helper()
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	csr, err := pki.NewCSR(rand.Reader, key)
	if err != nil {
		t.Fatal(err)
	}
	return csr
}

func standard(audience string, life time.Duration) Claims {
	now := time.Now()
	return Claims{"aud": audience, "jti": rand.Text(), "iat": now.Unix(), "nbf": now.Unix() - 5, "exp": now.Add(life).Unix()}
}

// GitHub returns the claims of a job of GitHub Actions.
func GitHub(audience string) Claims {
	const workflow = "example/shop/.github/workflows/deploy.yml@refs/heads/main"
	return standard(audience, 5*time.Minute).With(Claims{
		"sub": "repo:example/shop:environment:production", "environment": "production", "event_name": "push",
		"repository": "example/shop", "repository_id": "4711", "repository_owner": "example", "repository_owner_id": "47",
		"repository_visibility": "private", "ref": "refs/heads/main", "ref_type": "branch", "head_ref": "", "base_ref": "",
		"actor": "alice", "actor_id": "12", "run_id": "302", "run_number": "10", "run_attempt": "1", "runner_environment": "github-hosted",
		"workflow": "deploy", "workflow_ref": workflow, "job_workflow_ref": workflow,
	})
}

// GitLab returns the claims of a job of GitLab.
func GitLab(audience string) Claims {
	return standard(audience, time.Hour).With(Claims{
		"sub": "project_path:example/shop:ref_type:branch:ref:main", "namespace_id": "47", "namespace_path": "example",
		"project_id": "4711", "project_path": "example/shop", "project_visibility": "private",
		"user_id": "12", "user_login": "alice", "user_email": "alice@example.com", "user_access_level": "maintainer",
		"user_identities": []Claims{{"provider": "ldap", "extern_uid": "alice"}}, "groups_direct": []string{"example"},
		"pipeline_id": "574", "pipeline_source": "push", "job_id": "302", "runner_id": 1, "runner_environment": "self-hosted",
		"ref": "main", "ref_type": "branch", "ref_path": "refs/heads/main", "ref_protected": "true",
	})
}

// Person returns the claims of a member of the group shop who has signed in with the client skep.
func Person(nonce string) Claims {
	return standard("skep", time.Hour).With(Claims{
		"sub": "248289761001", "nonce": nonce, "preferred_username": "alice", "email": "alice@example.com", "email_verified": true,
		"groups": []string{"staff", "shop"},
	})
}
