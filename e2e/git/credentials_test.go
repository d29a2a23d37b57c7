package git

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestTokenAsUserName deploys from a URL with a token, and looks for that token wherever users could read it. It then
// changes the job's program, and restores it as the status advises.
func TestTokenAsUserName(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	url, _ := f.ServeHTTPS(t)
	add := "skep git add shop " + strings.Replace(url, "://", "://"+harness.ForgeToken+"@", 1) + " --ca-file " + f.ServerDir + "/ca.pem"
	commit := f.Push(t, "First release", "compose.yaml",
		"services: {web: {image: IMAGE, entrypoint: [sleep, '9999'], stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}}")
	shown := f.Want(t, add, "follows https://***@", "runs "+commit)
	f.Down.Store(true)
	shown += f.WantFailure(t, "skep git sync shop", "503")
	shown += f.Want(t, `skep git ls shop; skep --json git ls; skep --json status || true; skep --json audit ls --all --tail 1000; skep events
		skep logs skep-git_shop; docker service inspect skep-git_shop`, "POST /skep/v1/git", "cannot read the branch")
	shown += f.DaemonLog(t, "m1")
	if strings.Contains(shown, harness.ForgeToken) {
		t.Errorf("the token is shown:\n%s", shown)
	}
	f.Down.Store(false)

	f.Sh(t, "docker service update -d --user 0 skep-git_shop")
	f.WantProblem(t, "m1", time.Minute, "a user has changed its user", "`skep git add` again")
	commit = f.Push(t, "Second release", "release", "2")
	f.Want(t, add+"; skep git ls shop", commit)
	f.WantProblem(t, "m1", time.Minute)
}
