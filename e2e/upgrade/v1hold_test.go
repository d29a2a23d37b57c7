package upgrade

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldConnection is a stack that 1.0.0 has connected to a branch. Its commits are held only once it opts in.
type oldConnection struct {
	*harness.Forge

	oldClient string
}

const ledgerStack = `
services:
  db:
    image: IMAGE
    entrypoint: [sleep, "9999"]
    volumes: ["%s:/data"]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.hostname==m1]}, labels: {skep.stay: "false"}}
volumes: {%[1]s: {}}
`

func newOldConnection(t *testing.T, u *upgrade, host *harness.ExternalHost) oldConnection {
	t.Helper()
	c := oldConnection{Forge: harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, host), oldClient: u.old}
	url, credentials := c.ServeHTTPS(t)
	c.pushVolume(t, "first")
	c.Sh(t, c.oldClient+" git add ledger "+url+credentials)
	return c
}

func (c oldConnection) pushVolume(t *testing.T, name string) string {
	t.Helper()
	return c.Push(t, "Use volume "+name, "compose.yaml", fmt.Sprintf(ledgerStack, name))
}

// mixed runs the new job below its feature level.
func (c oldConnection) mixed(t *testing.T) {
	t.Helper()
	c.Sh(t, "docker service update -q --constraint-add node.hostname==m1 skep-git_ledger")
	c.WantFailure(t, "skep git hold ledger", "not all managers")
	commit := c.pushVolume(t, "second")
	c.Want(t, "skep git sync ledger", "runs "+commit, "no longer mounts volume ledger_first")
}

func (c oldConnection) upgraded(t *testing.T) {
	t.Helper()
	c.Sh(t, "skep git sync --plan ledger") // which waits for the feature level
	commit := c.pushVolume(t, "third")
	c.Want(t, c.oldClient+" git sync ledger", "runs "+commit, "no longer mounts volume ledger_second")
	c.Want(t, "skep status", "`skep git hold ledger`")

	c.Sh(t, "skep git hold ledger")
	commit = c.pushVolume(t, "first")
	c.WantFailure(t, c.oldClient+" git sync ledger", "no longer mounts volume ledger_third")
	c.Want(t, "skep git sync --accept ledger", "runs "+commit)
	c.Sh(t, "skep git rm ledger; skep rm ledger")
}
