package git

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const withDefaults = `
x-idle: &idle {image: IMAGE, entrypoint: [sleep, "9999"], stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}
services:
  db: {<<: *idle, environment: ["PW=${PW:-changeme}"], volumes: ["${DATA:-%s}:/data"]}
  mail: {<<: *idle, profiles: [mail], volumes: [%s]}
volumes: {data: {}, first: {}, second: {}}
`

// answering returns a command that runs another one on a terminal, with the lines that a script prints as its answers.
func answering(answers, command string) string {
	return "{ " + answers + "; } | script -qec '" + command + "' /dev/null"
}

// TestHeldCommits connects a stack that was deployed with other variables, and then renames its volume.
func TestHeldCommits(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	messages := f.notifications(t, "shop")
	const hasOrders = "skep exec shop_db ls /data/orders"
	first := f.Push(t, "First", "compose.yaml", fmt.Sprintf(withDefaults, "first", ""))
	f.Sh(t, "DATA=data PW=hunter2 skep deploy --name shop --wait; skep exec shop_db touch /data/orders")

	out := f.WantFailure(t, "skep git add shop --yes --every 24h "+url+credentials, "plan for "+first, "update  service shop_db",
		"not set here: PW, DATA", "`skep env set shop PW=VALUE DATA=VALUE`", "no longer mounts volume shop_data", "`skep git sync --accept shop --commit "+first)
	if strings.Contains(out, "hunter2") {
		t.Error("the plan shows a password")
	}
	f.WantFailure(t, "skep git sync --force shop", "is held")
	f.Want(t, "skep deployments shop "+first, "no longer mounts volume shop_data", "`skep git sync --accept shop --commit "+first)
	f.WantProblem(t, "m1", time.Minute, "commit "+first+" is held")
	for deadline, text := time.After(3*time.Minute), ""; !strings.Contains(text, first+" First, by Test Author: held"); {
		select {
		case text = <-messages:
		case <-deadline:
			t.Fatal("no notification names the commit")
		}
	}
	f.Want(t, hasOrders+"; skep env set shop DATA=data PW=hunter2; skep git sync shop; "+hasOrders, "runs "+first)
	f.WantFailure(t, "skep git sync --accept shop", "no held commit")

	f.Want(t, "skep env rm shop DATA; skep git sync --plan shop; "+hasOrders, "it is held until")
	f.WantFailure(t, "skep git sync shop", "is held")
	second := f.Push(t, "Second", "compose.yaml", fmt.Sprintf(withDefaults, "second", ""))
	f.WantFailure(t, "skep git sync --accept shop --commit "+first, "commit "+second+" of stack shop is held")
	f.WantFailure(t, "skep git sync --accept shop --commit "+first, "nothing was accepted")
	f.Want(t, f.asUser(t, "olga", "--role operator --stack shop")+f.Commands(t, "docs/use/git.md", "Held commits"), "runs "+second)
	f.WantFailure(t, hasOrders)
	f.Want(t, "skep git ls; skep --json git ls; skep status", " warning", `"code": "mount-replaced"`, second+" was deployed with")

	f.Push(t, "Back", "compose.yaml", fmt.Sprintf(withDefaults, "data", ""))
	f.Want(t, "skep git hold --off shop; skep git sync shop; "+hasOrders, "service shop_db no longer mounts", "`skep git hold shop`")
	f.Push(t, "Again", "compose.yaml", fmt.Sprintf(withDefaults, "second", ""))
	f.WantFailure(t, "skep git hold shop; skep git sync shop", "is held")
	f.Sh(t, "skep git hold --off shop")
	f.await(t, "m1", "shop", "Again (Test Author): deployed")
}

// TestPromptForGrants grants what the plan lists only if an admin agrees on a terminal.
func TestPromptForGrants(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	media := t.TempDir()
	commit := f.Push(t, "First", "compose.yaml", fmt.Sprintf(withDefaults, "data", `"`+media+`:/media:ro"`))
	add := "skep git add shop --every 24h --profile mail " + f.serveSSH(t) + ` --host-key "$(cat ` + f.ServerDir + `/host_key.pub)"`
	grant := "skep allow mount " + media + ":ro --stack shop"

	addKey := "timeout 60 sh -c 'until skep git ls --json | grep -q refuses; do sleep 0.3; done'; " +
		"skep git ls shop | grep -o 'ssh-ed25519 .*' >" + f.ServerDir + "/keys"
	f.WantFailure(t, answering(addKey+"; echo y; echo n", add), "Have you added it?", grant, "nothing was granted", "`skep git resume shop`")
	f.WantFailure(t, "skep git sync --plan shop", "the stack needs:\n  "+grant, "create  service shop_db")
	f.WantFailure(t, answering("true", add+" --file absent.yaml"), "cannot be deployed", "is paused")
	f.Sh(t, "skep git resume shop")
	f.WantFailure(t, answering("echo y", add+" --yes --file="), grant, "nothing was changed")
	f.WantFailure(t, "echo y | "+add, grant, "nothing was changed")
	f.Want(t, answering("echo y", add), "Grant these to everyone who can push", "runs "+commit)
	f.Want(t, "touch "+media+"/film; skep exec shop_mail ls /media; skep git ls shop", "film", "Profiles:   mail")
}
