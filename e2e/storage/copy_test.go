package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// newCopiedShop deploys a compose file as the stack shop. DIR is a directory of the node.
func newCopiedShop(t *testing.T, s *backupSwarm, compose string) *harness.Example {
	t.Helper()
	e := &harness.Example{Swarm: s.Swarm, Dir: t.TempDir()}
	compose = strings.NewReplacer("IMAGE", testimage.V1, "DIR", t.TempDir(), "YEARLY", yearly).Replace(compose)
	if err := os.WriteFile(filepath.Join(e.Dir, "compose.yaml"), []byte(compose), 0o600); err != nil {
		t.Fatal(err)
	}
	return e
}

// wantOutput runs a script that must succeed, and print some texts.
func wantOutput(t *testing.T, e *harness.Example, script string, texts ...string) string {
	t.Helper()
	out := e.Sh(t, `fails() { if "$@"; then return 1; fi; }; `+script)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("the output lacks %q", text)
		}
	}
	return out
}

const copiesPage = "docs/use/copies.md"

// TestCopy follows the manual, with a volume that has a fixed name, a directory, and a volume that is excluded.
func TestCopy(t *testing.T) {
	t.Parallel()
	s := newBackupSwarm(t, 1, 0)
	e := newCopiedShop(t, s, `
name: shop
services:
  db:
    image: IMAGE
    pull_policy: never
    command: [serve]
    environment: {PASSWORD: "${PASSWORD:-none}"}
    volumes: ["data:/data", "DIR:/uploads", "cache:/cache"]
    deploy: {update_config: {monitor: 1s}, labels: {skep.backup.exclude: /cache}}
  mail:
    image: IMAGE
    pull_policy: never
    deploy: {mode: replicated-job, labels: {skep.schedule: "YEARLY"}}
volumes: {data: {name: fixed}, cache: {}}
`)
	const (
		deploy = "skep deploy --name staging --data-from shop"
		write  = "skep exec %s_db sh -c 'for d in data uploads cache; do echo %s >>/$d/file; done'"
		read   = "echo $(skep exec %s_db sh -c 'cat /data/file /uploads/file /cache/file; true' 2>/dev/null) ."
	)
	wantData := func(stack, want string) {
		t.Helper()
		if got := strings.TrimSpace(e.Sh(t, fmt.Sprintf(read, stack))); got != want+" ." {
			t.Errorf("%s has %q, want %q", stack, got, want)
		}
	}
	e.Sh(t, "skep env set shop PASSWORD=s3cret; skep deploy; "+fmt.Sprintf(write, "shop", "a"))
	wantOutput(t, e, "fails "+deploy, "volume fixed of service shop_db is not backed up", "nothing was changed")
	s.must(t, "volume target add nas "+s.location+" --key "+s.key+" --all", "")
	e.Sh(t, "skep backup now; "+fmt.Sprintf(write, "shop", "b"))

	out := wantOutput(t, e, deploy+" --plan", "volume staging_fixed starts on backup", "volume staging_cache starts empty",
		"staging_mail starts paused", "variables PASSWORD")
	if strings.Contains(out, "s3cret") || strings.Contains(e.Sh(t, "skep ls; docker volume ls"), "staging") {
		t.Error("the plan has shown a value, or changed something")
	}
	e.Sh(t, e.Commands(t, copiesPage, "Making a copy"))
	e.Sh(t, fmt.Sprintf(write, "staging", "c"))
	wantOutput(t, e, deploy, "volume staging_fixed keeps its data", "unchanged service staging_db")
	wantOutput(t, e, "skep deploy --name staging; skep runs staging_mail; skep exec staging_db sh -c 'echo is $PASSWORD'",
		"unchanged service staging_db", "is a copy of shop", "the schedule is paused", "is none")
	wantData("staging", "a c a c c")
	wantData("shop", "a b a b a b")

	wantOutput(t, e, "fails docker service update -d --mount-add source=fixed,target=/data staging_db", "is a copy of shop")
	wantOutput(t, e, "fails skep deploy --data-from staging", "stack shop exists and is no copy")
	wantOutput(t, e, "fails skep deploy --name third --data-from staging", "its stack is a copy")
	if strings.Contains(e.Sh(t, "skep backup now; ls "+s.location+"/all"), "staging") {
		t.Error("the copy is backed up")
	}
	if _, notes, _ := strings.Cut(wantOutput(t, e, "skep status", "Nothing is wrong"), "Notes:"); strings.Contains(notes, "staging") {
		t.Error("status has a note about the copy")
	}
	e.Sh(t, e.Commands(t, copiesPage, "Refreshing a copy"))
	wantData("staging", "a b a b")
}

// TestCopyInterrupted has the other kinds of mounts on two nodes, and a restore that is canceled.
func TestCopyInterrupted(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newBackupSwarm(t, 1, 1)
	e := newCopiedShop(t, s, `
name: shop
x-all: &all {image: IMAGE, pull_policy: never, command: [serve]}
services:
  web:
    <<: *all
    volumes: ["./data:/data", "./data/static:/static:ro", "${PWD_OF_TEST}/app.db:/app.db", /anonymous]
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.hostname==m1]}}
  db:
    <<: *all
    volumes: ["slot:/data"]
    deploy: {replicas: 2, update_config: {monitor: 1s}, placement: {constraints: [node.hostname==w1]}}
volumes: {slot: {name: "slot-{{.Task.Slot}}"}}
`)
	const deploy = "skep deploy --name staging --data-from shop"
	e.Sh(t, `echo PWD_OF_TEST=$PWD >.env; mkdir -p data/static; echo static >data/static/f; echo file >app.db
		head -c 100M /dev/urandom >data/large; skep deploy
		skep exec shop_web sh -c 'echo anonymous >/anonymous/f'
		for n in 1 2; do skep exec shop_db.$n sh -c "echo slot$n >/data/f"; done`)
	s.must(t, "volume target add nas "+s.location+" --key "+s.key+" --all", "")
	e.Sh(t, "skep backup now")

	wantOutput(t, e, deploy+` & for _ in {1..600}; do skep volume cancel staging_data 2>/dev/null && break; sleep 0.05; done; fails wait $!`,
		"no service was deployed")
	wantOutput(t, e, "fails skep deploy --name staging", "has not arrived", "with --data-from shop")
	e.Sh(t, "docker service create -d --no-resolve-image --name staging_web --label com.docker.stack.namespace=staging "+testimage.V1+" serve")
	harness.Eventually(t, time.Minute, "a task of another client waits", func() error {
		return harness.Contains(s.must(t, "ps staging_web", ""), "copy of the data of stack shop")
	})
	if strings.Contains(e.Sh(t, "docker service rm staging_web; "+deploy), "no node would run it") {
		t.Error("the command that completes the copy says that it is incomplete")
	}
	wantOutput(t, e, `echo $(skep exec staging_web cat /data/static/f /static/f /app.db /anonymous/f
		for n in 1 2; do skep exec staging_db.$n cat /data/f; done)`, "static static file anonymous slot1 slot2") //nolint:dupword // two files
	e.Sh(t, `skep exec staging_web sh -c 'echo copy >/app.db; echo copy >/data/static/f'; test "$(cat app.db data/static/f | xargs)" = "file static"`)

	wantOutput(t, e, "skep rm staging; skep deploy --name staging; skep exec staging_web cat /static/f", "it stays a copy", "copy\n")
	e.Sh(t, "skep rm staging --purge --yes")
	if out := e.Sh(t, "skep ls; skep volume ls") + s.Docker(t, "w1", "volume", "ls"); strings.Contains(out, "staging") {
		t.Error("something of the copy remains")
	}
}
