package security

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestSignInWithProvider signs people and jobs in at npm's oidc-provider, through the failures of both sides.
func TestSignInWithProvider(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSignInShell(t, 3)
	s.manager, s.issuer = "m2", "https://"+s.host.Addr.String()+":8443"
	s.host.WriteCertificate(t, s.dir)
	stopProvider := s.startProvider()
	s.signInPeople()

	audience := audienceIn(s.admin(s.manual("GitLab", "sh")))
	s.write("new-token", fmt.Sprintf(`#!/bin/sh
curl -fsS --cacert cert.pem -u runner:test -d grant_type=client_credentials -d resource=%s %s/token |
	sed -E 's/.*"access_token":"([^"]+)".*/\1/'`, audience, s.issuer))
	const login = "skep login pipeline.login --token-file "

	t.Log("Fifty jobs sign in at once, and then again while the leader fails.")
	const fifty = `for i in $(seq 50); do new-token >token$i; done
seq 50 | xargs -P 50 -I N sh -c '` + login + `tokenN -o jobN >logN 2>&1 && skep -H jobN whoami >>logN 2>&1 || { cat logN; exit 1; }' &
%s
wait $!`
	s.run(fmt.Sprintf(fifty, ""))
	s.run("cp token1 used; cp job1 early; rm job*")
	if leader, err := s.Leader(t, "m2"); leader != "m1" {
		t.Fatalf("the leader is %q, %v", leader, err)
	}
	kill := fmt.Sprintf("until compgen -G 'job*' >/dev/null; do sleep 0.02; done; kill -9 %d", s.Node(t, "m1").PID)
	s.run(fmt.Sprintf(fifty, kill))
	s.admin("skep user ls", "(100 signed in)")
	s.run("skep -H early ls; ! "+login+"used", "shop_web", "already been used")
	s.Dev(t, "start", "m1")

	t.Log("The provider replaces its key.")
	s.run("new-token >withdrawn")
	stopProvider()
	stopProvider = s.startProvider()
	s.run("new-token >rotated; new-token >spare; " + login + "rotated")
	s.run("! "+login+"withdrawn", "failed to verify id token signature")

	t.Log("A backup has the providers, the sessions and the used tokens.")
	s.admin("skep backup create -r $(skep backup keygen -o backup.key 2>/dev/null) -o swarm.backup")
	for _, node := range s.ByRole("manager") {
		s.Docker(t, node, "swarm", "leave", "--force")
	}
	s.admin("skep backup restore -i backup.key --advertise-addr " + s.Node(t, "m2").Addr + " swarm.backup")
	s.eventually("skep -H early ls")
	s.run("new-token | "+login+"-; ! "+login+"rotated", "already been used")

	t.Log("The daemon restarts, first with the provider and then without.")
	restart := func() {
		s.Dev(t, "kill", "m2")
		s.Dev(t, "start", "m2")
		s.eventually("docker --context devs service ls")
	}
	restart()
	s.run("! "+login+"rotated", "already been used")
	stopProvider()
	restart()
	s.run("! "+login+"spare --timeout 3s", "cannot read the keys of provider gitlab")
	s.run("! skep login devs.login", "connection refused")
	s.run("DOCKER_CONTEXT=devs skep scale shop_web=1")
	s.admin("skep ls; ! skep sso ls --check", "shop_web", "connection refused")
	s.startProvider()
	s.run("new-token | " + login + "-")

	t.Log("A revocation ends open streams.")
	s.admin(`timeout 60 docker --context devs events --since 1h >events 2>&1 &
skep scale shop_web=2
test -s events
kill -0 $!
skep user renew devs --revoke
wait $! || test $? != 124`)
	s.run("! docker --context devs service ls", "sign in again with `skep login FILE`")
}

// TestSignInWithClientSecret signs in at oidc-provider, which returns groups only from UserInfo, and compares the port of a
// confidential client's redirect URI.
func TestSignInWithClientSecret(t *testing.T) {
	harness.SkipUnlessFull(t)
	const secret = "not+for/users"
	s := newSignInShell(t, 1)
	s.issuer = "https://" + s.host.Addr.String() + ":8443"
	s.host.WriteCertificate(t, s.dir)
	s.write("conform", "")
	s.startProvider()
	s.write("account", "alice")
	s.write("secret", "\ufeff"+secret+"\r\n")
	s.write("xdg-open", "#!/bin/sh\ncurl -fsSL --cacert cert.pem -c \"$(mktemp)\" \"$1\" >page")
	add := "skep sso add corp --replace --issuer " + s.issuer + " --ca-file cert.pem --scope groups "
	const (
		confidential = "--client-id confidential --callback-port 8250 "
		login        = "DISPLAY=test skep login devs.login"
		alice        = "You are user devs (alice@example.com)"
	)

	s.addPeople()
	s.run(login, alice)
	s.admin(add+confidential+"; skep user renew devs -o - >devs.login", "http://127.0.0.1:8250/callback/")
	s.run("! "+login, "--client-secret-file")
	s.admin("echo wrong | " + add + confidential + "--client-secret-file -; skep user renew devs -o - >devs.login")
	s.run("! "+login, "invalid_client", "skep sso add --replace")
	shown := s.admin(add+confidential+"--client-secret-file secret; "+add+confidential, "with a secret")
	shown += s.run(login, alice)
	shown += s.admin("! " + add + confidential + "--client-secret-file " + secret)
	shown += s.admin("cat devs.login; skep sso ls --json; skep user ls --json; skep audit ls --all --json; skep policy export --all")
	if strings.Contains(shown, secret) {
		t.Error("the secret was shown")
	}
	if out := s.admin(add + confidential + "--no-client-secret"); strings.Contains(out, "with a secret") {
		t.Error("the secret was kept")
	}
}

// addPeople follows the manual, with the scope that oidc-provider needs for groups.
func (s *signInShell) addPeople() {
	s.admin(strings.Replace(s.manual("People", "sh"), "--client-id skep", "--client-id skep --scope groups", 1))
}

// signInPeople has a member of the group and another person sign in with Chromium.
func (s *signInShell) signInPeople() {
	const alice = "user devs (alice@example.com)"
	s.addPeople()
	s.write("xdg-open", `#!/bin/sh
env -u DISPLAY -u TMPDIR timeout 120 chromium --headless --no-sandbox --disable-gpu --disable-background-networking \
	--ignore-certificate-errors --user-data-dir="$(mktemp -d)" --dump-dom "$1" >page.new
mv page.new "page.$(cat account)"`)
	s.write("account", "bob")
	s.run("! DISPLAY=test skep login devs.login", `bob@example.com: the token's claim groups is "staff"`)
	s.eventually("test -e page.bob")
	s.write("account", "alice")
	s.run("export DISPLAY=test\n"+s.manual("Signing in", "sh"), "You are "+alice, "You are signed in until")
	s.eventually("grep 'You can close this page' page.alice")

	s.run("export DOCKER_CONTEXT=devs; skep deploy --name shop --wait >/dev/null; skep history shop", alice)
	s.admin("skep audit ls --all", alice, "bob@example.com")
	s.run(`DOCKER_CONTEXT=devs skep ui --no-open --port 7000 >ui.log &
trap "kill $!" EXIT
until link=$(grep -o 'http://.*' ui.log); do kill -0 $!; sleep 0.1; done
overview=$(curl -fsS -c cookies -d "code=${link#*#}" http://127.0.0.1:7000/)
curl -fsS -b cookies "http://127.0.0.1:7000${overview%overview}stack?name=shop" | grep -o 'user devs [^<]*'`, alice)
}

// startProvider starts oidc-provider with a new signing key.
func (s *signInShell) startProvider() (stop func()) {
	return s.host.StartOIDCProvider(s.t, s.issuer, s.dir)
}
