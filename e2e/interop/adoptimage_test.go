package interop

import (
	"testing"

	"github.com/skep-dev/skep/e2e/testimage"
)

// TestAdoptMovedTag checks that a database keeps its image when its tag moves in the registry, and that other services follow it.
func TestAdoptMovedTag(t *testing.T) {
	const image = registryAddress + "/app"
	h := newComposeHost(t, 0)
	serveRegistry(t, h.s, newRegistry(), "d1", "m1")
	publish := func(version string) {
		h.s.Docker(t, "d1", "tag", version, image)
		h.s.Docker(t, "d1", "push", image)
	}
	publish(testimage.V1)
	h.write(t, "app/compose.yaml", `
services:
  db: {image: "`+image+`", command: [serve], volumes: ["data:/data"], pull_policy: missing}
  web: {image: "`+image+`", command: [serve]}
volumes: {data: }
`)
	h.compose(t, "app", "up", "--detach")
	h.importing(t, "--project app --stop-source --start")
	wantTexts(t, h.deploy(t, "app", "--wait"), "unchanged service app_db", "unchanged service app_web")
	publish(testimage.V2)
	wantTexts(t, h.deploy(t, "app", "--wait"), "unchanged service app_db", "updated service app_web")
	wantTexts(t, h.deploy(t, "app", "--wait", "--resolve-image", "always"), "updated service app_db")
	h.importing(t, "--project app --back --dry-run", "OLDER IMAGE")
	if h.running(t, "d1") != "" {
		t.Error("--dry-run has started containers")
	}

	h.s.Dev(t, "kill", "m1", "--containers")
	h.importing(t, "--project app --back --discard-changes", "skep rm app")
	if names := h.running(t, "d1"); names != "app-db-1\napp-web-1" {
		t.Errorf("Docker runs %q", names)
	}
}

// TestAdoptBuiltImage adopts a service that has the key build and no image, and whose image only Docker has.
func TestAdoptBuiltImage(t *testing.T) {
	h := newComposeHost(t, 0)
	h.write(t, "app/compose.yaml", "services: {web: {build: ., command: [serve]}}\n")
	h.write(t, "app/Dockerfile", "FROM "+testimage.V1+"\nENV BUILT=later\n")
	h.s.Docker(t, "d1", "create", "--name", "source", testimage.V1)
	h.s.Docker(t, "d1", "commit", "--change", "ENV BUILT=earlier", "source", "app-web")
	h.s.Docker(t, "d1", "rm", "source")
	h.compose(t, "app", "up", "--detach", "--no-build")
	h.importing(t, "--project app --stop-source --start", "skep deploy --name app")
	if got := execTask(t, h.s, "m1", "app_web", "echo $BUILT"); got != "earlier" {
		t.Errorf("the task has the image that was built %s", got)
	}
}
