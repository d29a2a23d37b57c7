package upgrade

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldBranch is a stack that 1.0.0 has connected to a branch. It gets records, but rollbacks and protection only once
// it opts in.
type oldBranch struct {
	*harness.Forge

	oldClient, first, task string
}

const newsStack = `
services:
  web:
    image: IMAGE
    entrypoint: [sh, -c, "%s"]
    environment: [GREETING]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 3s}, rollback_config: {monitor: 1s}, placement: {constraints: [node.hostname==m1]}}
`

const newsTask = "docker service ps -q --filter desired-state=running news_web"

func newOldBranch(t *testing.T, u *upgrade, host *harness.ExternalHost) oldBranch {
	t.Helper()
	b := oldBranch{Forge: harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, host), oldClient: u.old}
	url, credentials := b.ServeHTTPS(t)
	b.first = b.push(t, "exec sleep 9999")
	b.Sh(t, fmt.Sprintf("%s env set news GREETING=hello; %[1]s git add news --branch main %s%s", b.oldClient, url, credentials))
	b.task = harness.LastLine(b.Sh(t, newsTask))
	return b
}

func (b oldBranch) push(t *testing.T, command string) string {
	t.Helper()
	return b.Push(t, "Run "+command, "compose.yaml", fmt.Sprintf(newsStack, command))
}

func (b oldBranch) mixed(t *testing.T) {
	t.Helper()
	b.Want(t, "skep git sync news; "+newsTask, "runs "+b.first, b.task)
	b.WantFailure(t, "skep git set news --protect", "not all managers")
	b.WantFailure(t, "skep env apply news", "not all managers")
}

func (b oldBranch) upgraded(t *testing.T) {
	t.Helper()
	b.Sh(t, "skep git sync --plan news") // which waits for the feature level, and for the new job
	b.Want(t, "skep git sync news; skep git ls news; "+newsTask, "runs "+b.first, "On failure: stop", "Protected:  no", b.task)
	b.Want(t, "skep env set news GREETING=hi; skep env apply news; skep exec news_web env", "runs "+b.first, "GREETING=hi")
	b.Want(t, "skep deploy --name news --resolve-image never --wait", "follows the branch main", "`skep git set news --protect`")

	bad := b.push(t, "exit 1")
	b.WantFailure(t, "skep git sync news", "`skep git set news --on-failure rollback`")
	b.Want(t, "skep deployments news "+bad+"; skep git ls", ": failed after", "an incomplete rollout of "+bad)
	good := b.push(t, "exec sleep 8888")
	b.Want(t, b.oldClient+" git sync news", "runs "+good)

	b.Sh(t, "skep git set news --on-failure rollback --protect")
	b.WantFailure(t, "skep deploy --name news", "--override-git")
	bad = b.push(t, "exit 2")
	b.WantFailure(t, b.oldClient+" git sync news", "rolled back: news_web")
	b.Want(t, "skep deployments news "+bad+"; skep git ls news", ": rolled back after", "Running:    "+good)
	b.Sh(t, "skep git rm news; skep rm news; skep env rm news --all")
}
