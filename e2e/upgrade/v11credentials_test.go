package upgrade

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldCredentials is a git stack and a notification target that 1.1.0 has made. The stack's job runs on a node that its
// team may not use.
type oldCredentials struct {
	*harness.Forge

	u *upgrade
	// url is that of the repository, and commit the one that runs. allowed is the team's node.
	url, commit, allowed string
	// hooks is the receiver of the notifications, and lastPath the path of its last request.
	hooks    string
	lastPath atomic.Value
}

func newOldCredentials(t *testing.T, u *upgrade) *oldCredentials {
	t.Helper()
	c := &oldCredentials{u: u, Forge: harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, u.NewExternalHost(t))}
	url, credentials := c.ServeHTTPS(t)
	c.url, c.commit = url, c.Push(t, "Released", "compose.yaml", wikiStack)
	c.Sh(t, "git push -q origin main:production")
	c.Push(t, "Unreleased", "release", "2")
	c.Sh(t, u.old+" git add tracker --branch production --prune "+url+credentials)
	if c.allowed = "m2"; c.jobNode(t) == c.allowed {
		c.allowed = "m1"
	}
	receiver := c.Listen(t, func(_ http.ResponseWriter, r *http.Request) { c.lastPath.Store(r.URL.Path) })
	receiver.Start()
	c.hooks = receiver.URL
	c.Sh(t, fmt.Sprintf(`%[1]s team add tracker --node node.hostname==%[2]s
		%[1]s notify add tracker %[3]s/old --format slack --stack tracker`, u.old, c.allowed, c.hooks))
	return c
}

func (c *oldCredentials) jobNode(t *testing.T) string {
	t.Helper()
	return c.WantRunning(t, "m1", "skep-git_tracker", 1, time.Minute)[0].Node
}

// rotate replaces both credentials, and checks that the settings stay.
func (c *oldCredentials) rotate(t *testing.T, path string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the job runs on its team's node", func() error { return harness.Contains(c.jobNode(t), c.allowed) })
	c.WantFailure(t, "echo expired | skep git rotate tracker --token-file -", "refuses the token")
	c.WantFailure(t, "skep git add tracker "+c.url+" --token-file "+c.ServerDir+"/token", "add --branch production --prune to keep them")
	c.Want(t, "skep git rotate tracker --token-file "+c.ServerDir+"/token; skep git ls tracker",
		"the server accepts it", "production, checked", "Running:    "+c.commit)

	out := c.Sh(t, "skep notify rotate tracker "+c.hooks+path+"; skep notify test tracker; skep notify ls | grep ^tracker")
	if got := c.lastPath.Load(); got != path || !strings.Contains(strings.Join(strings.Fields(out), " "), "tracker slack tracker no yes") {
		t.Errorf("the test was sent to %v:\n%s", got, out)
	}
}

func (c *oldCredentials) mixed(t *testing.T) {
	t.Helper()
	c.rotate(t, "/mixed")
}

func (c *oldCredentials) upgraded(t *testing.T) {
	t.Helper()
	c.rotate(t, "/upgraded")
	c.Want(t, c.u.old+" git sync tracker", "runs "+c.commit)
	c.Sh(t, "skep notify rm tracker; skep git rm tracker; skep rm tracker; skep team rm tracker")
}
