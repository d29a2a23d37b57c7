package security

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

// TestSignInOfJobs follows the manual for GitHub Actions and GitLab.
func TestSignInOfJobs(t *testing.T) {
	const job = "user ci (example/shop run 302 by alice)"
	s := newSignInShell(t, 1)
	p := s.host.NewProvider(t, filepath.Join(s.dir, "cert.pem"))
	s.issuer = p.Issuer
	onGitHub := fmt.Sprintf("export ACTIONS_ID_TOKEN_REQUEST_URL='%s' ACTIONS_ID_TOKEN_REQUEST_TOKEN=%s\n",
		p.Issuer+fakeidp.GitHubPath, fakeidp.GitHubBearer)

	s.admin(s.manual("GitHub Actions", "sh"), "holds no secret")
	s.run(onGitHub+s.manual("GitHub Actions", "yaml"), "You are "+job+", operator of the stack shop")
	s.run(onGitHub+"skep login shop.login; skep login shop.login; docker --context shop service ls", "shop_web")
	s.run("! docker --context shop network create -d overlay blog_net", "the scope of user ci refuses the name")
	s.run("! DOCKER_CONTEXT=shop skep user renew", "cannot renew themselves")
	s.admin("skep history shop", job)
	s.admin("skep user ls; skep sso ls; skep status", "github: environment=production repository_id=4711 (3 signed in)", "CI jobs")
	s.admin("skep user ls --json", "example/shop run 302 by alice")

	s.admin("skep user add new --stack shop --sso github --claim repository_id=1 --dry-run; test ! -e new.login", "shop_web")
	s.admin("! skep user add new --sso github --claim repository_id=1 --days 1", "remove --days")
	s.admin("! skep user add new --claim repository_id=1", "no provider")

	audience := audienceIn(s.admin(s.manual("GitLab", "sh")))
	token := p.Sign(fakeidp.GitLab(audience))
	s.write("token", token+"\r\n")
	s.run("docker context create own --docker host=unix://$PWD/own.sock")
	for command, text := range map[string]string{ // none of them uses the token up
		"GITHUB_ACTIONS=true skep login shop.login":                    "id-token: write",
		"GITLAB_CI=true skep login pipeline.login":                     audience,
		"skep login pipeline.login --token-file token -o compose.yaml": "is not from `skep login`",
		"skep login pipeline.login --token-file token --context own":   "the docker context own exists",
		"skep login pipeline.login --token-file token -o /dev/stdout":  "private key",
		"skep login pipeline.login --token-file compose.yaml":          "not an ID token",
		"skep login pipeline.login --token-file $(tr -d '\\r' <token)": "takes the name of a file",
		"skep login shop.login --token-file token":                     "project_id",
		"skep login compose.yaml":                                      `no key "services"`,
		"skep login registry.example.com":                              "skep registry login",
		"skep -H shop.login ls":                                        "skep login shop.login",
	} {
		s.run("! "+command, text)
	}
	s.run("export SKEP_ID_TOKEN=$(cat token)\n"+s.manual("GitLab", "yaml"), "You are user pipeline")
	s.run("! skep login pipeline.login --token-file - <token", "already been used")
	if out := s.admin("skep audit ls --all --json", job, "already been used"); strings.Contains(out, strings.Split(token, ".")[1][:40]) {
		t.Error("the audit log has a token")
	}

	// The policy file restores a user, and leaves the sessions of the others alone.
	s.admin("skep policy export --all >policy.yaml; skep user rm pipeline; skep policy apply policy.yaml", "pipeline has no login file yet")
	s.admin("skep policy export --all | diff - policy.yaml; skep user renew pipeline -o - | diff - pipeline.login")
	s.run("docker --context shop service ls", "shop_web")

	s.admin(s.manual("When the provider is down", "sh"))
	p.Down.Store(true)
	s.admin("! skep sso ls --check", "502 Bad Gateway")
	p.Down.Store(false)

	s.admin(s.manual("Revoking access", "sh"), "All certificates of ci are revoked")
	s.run("! docker --context shop service ls", "user ci was removed")
	s.admin("skep user ca --rotate", "pipeline")
	s.run("! skep login pipeline.login --token-file token", "does not match the login file")
	s.write("token", p.Sign(fakeidp.GitLab(audienceIn(s.admin("rm pipeline.login; skep user renew pipeline")))))
	s.run("skep login pipeline.login --token-file token --json", `"context": "pipeline"`)
}
