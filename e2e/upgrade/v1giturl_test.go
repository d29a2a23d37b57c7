package upgrade

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldTokenURL is a stack that 1.0.0 has connected to a URL whose user name is the token.
type oldTokenURL struct {
	*harness.Forge

	// url has no user name.
	url, credentials string
}

const wikiStack = `
services:
  web:
    image: IMAGE
    entrypoint: [sleep, "9999"]
    environment: [RELEASE=$SKEP_COMMIT]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1s}}
`

func newOldTokenURL(t *testing.T, u *upgrade, host *harness.ExternalHost) oldTokenURL {
	t.Helper()
	c := oldTokenURL{Forge: harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, host)}
	c.url, c.credentials = c.ServeHTTPS(t)
	c.Push(t, "First release", "compose.yaml", wikiStack)
	withToken := strings.Replace(c.url, "://", "://"+harness.ForgeToken+"@", 1)
	c.Sh(t, u.old+" git add wiki "+withToken+" --ca-file "+c.ServerDir+"/ca.pem")
	return c
}

// release checks that a new commit is deployed, and that the error of an outage does not show the token.
func (c oldTokenURL) release(t *testing.T, subject string) {
	t.Helper()
	c.Down.Store(true)
	shown := c.WantFailure(t, "skep git sync wiki", "503")
	shown += c.Want(t, `skep git ls wiki; skep --json git ls; skep status || true; docker service inspect skep-git_wiki
		skep --json audit ls --tail 10000 | grep wiki; skep --json audit ls --all --tail 10000 | grep wiki`, "https://***@")
	c.Down.Store(false)
	if strings.Contains(shown, harness.ForgeToken) {
		t.Errorf("the token is shown:\n%s", shown)
	}
	commit := c.Push(t, subject, "release", subject)
	c.Want(t, "skep git sync wiki", "runs "+commit)
}

func (c oldTokenURL) mixed(t *testing.T) {
	t.Helper()
	c.release(t, "Second release")
}

func (c oldTokenURL) upgraded(t *testing.T) {
	t.Helper()
	c.release(t, "Third release")
	if out := c.Want(t, "skep git add wiki "+c.url+c.credentials, "in place of https://***@"); strings.Contains(out, harness.ForgeToken) {
		t.Errorf("the token is shown:\n%s", out)
	}
	c.Sh(t, "skep git rm wiki; skep rm wiki")
}
