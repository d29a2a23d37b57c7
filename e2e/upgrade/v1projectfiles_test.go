package upgrade

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldProjectFiles is a stack whose copies and volumes 1.0.0 has made.
type oldProjectFiles struct {
	*harness.Forge

	u *upgrade
}

const (
	filesStack = `
name: files
services:
  app:
    image: IMAGE
    command: [serve]
    volumes: ["./config:/config", "./conf.d:/etc/app.d", "./data:/data", "./data/in:/in", "./app.ini:/app.ini"]
    deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname == m3]}}
`
	deployFiles = " " + harness.DeployAndWait + " --copy-files"
)

func newOldProjectFiles(t *testing.T, u *upgrade) oldProjectFiles {
	t.Helper()
	p := oldProjectFiles{u: u, Forge: harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, nil)}
	p.Write(t, "compose.yaml", filesStack, "config/app.yml", "first", "conf.d/site.conf", "site", "app.ini", "private")
	p.Sh(t, "chmod 644 conf*/*; chmod 777 config; ln -s app.yml config/link; ln -s site.conf conf.d/link; git add -A\n"+
		u.old+deployFiles+"; skep exec files_app sh -c 'echo -n kept >/config/state'")
	return p
}

// wantUnchanged runs a script, and checks that the next deployment replaces no task.
func (p oldProjectFiles) wantUnchanged(t *testing.T, script string, texts ...string) string {
	t.Helper()
	before := p.u.runningTasks("files_app")
	out := p.Want(t, script+"\nskep"+deployFiles, append(texts, "unchanged service files_app")...)
	if now := p.u.runningTasks("files_app"); !slices.Equal(before, now) {
		t.Errorf("the tasks are %s, and were %s", now, before)
	}
	return out
}

func (p oldProjectFiles) mixed(t *testing.T) {
	t.Helper()
	p.wantUnchanged(t, "")
	p.Write(t, "entries.yaml", "x-skep: {files: {./config/app.yml: copy, ./config: volume}}")
	p.WantFailure(t, "skep deploy compose.yaml entries.yaml", "does not support the entries")
	p.WantFailure(t, p.u.old+" deploy compose.yaml entries.yaml", "must be copy")
}

func (p oldProjectFiles) upgraded(t *testing.T) {
	t.Helper()
	if out := p.wantUnchanged(t, "chmod 644 app.ini; chmod 755 config"); strings.Contains(out, "warning") {
		t.Error("the modes of a fresh clone cause a warning")
	}
	p.wantUnchanged(t, "echo -n second >config/app.yml", "are not copied (./config/app.yml")
	p.Want(t, "skep status", `without its changes to "./config/app.yml"`)
	out := p.Want(t, "skep"+deployFiles+" --accept compose.yaml entries.yaml; skep exec files_app cat /config/app.yml /config/state; skep status",
		"secondkept")
	if strings.Contains(out, "without its changes") {
		t.Error("status still has the note")
	}
}
