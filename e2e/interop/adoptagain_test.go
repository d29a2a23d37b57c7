package interop

import (
	"testing"

	"github.com/skep-dev/skep/e2e/testimage"
)

// TestAdoptAgain adopts a project whose service has run on Skep before, and is protected from a replaced volume.
func TestAdoptAgain(t *testing.T) {
	const move = "--project app --stop-source --start --timeout 1m"
	h := newComposeHost(t, 0)
	h.write(t, "app/compose.yaml", `
services:
  db: {image: "`+testimage.V1+`", command: [serve], volumes: ["data:/data"], deploy: {labels: {skep.stay: "true"}}}
volumes: {data: }
`)
	writeOnDocker := func(text string) { h.s.Docker(t, "d1", "exec", "app-db-1", "sh", "-c", "echo "+text+" >/data/value") }
	wantOnSkep := func(text string) {
		t.Helper()
		if got := execTask(t, h.s, "m1", "app_db", "cat /data/value"); got != text {
			t.Fatalf("the task reads %q, want %q", got, text)
		}
	}
	h.compose(t, "app", "up", "--detach")
	writeOnDocker("first")
	h.importing(t, move)
	wantOnSkep("first")

	h.importing(t, "--project app --back")
	writeOnDocker("returned")
	h.importing(t, move)
	wantOnSkep("returned")

	h.importing(t, "--project app --back")
	writeOnDocker("interrupted")
	h.killAt(t, move, "copied the last changes")
	h.importing(t, move)
	wantOnSkep("interrupted")
}
