package storage

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestHostDirectories deploys a project whose absolute directories no node has. They are created once, on the node that
// suits all services. The nodes share the host's file system, so the test looks at where tasks run.
func TestHostDirectories(t *testing.T) {
	s := harness.NewSwarm(t, 1, 2)
	s.LoadImages(t)
	dir := t.TempDir() + "/app"
	p := s.NewProject(t, "dirs", strings.ReplaceAll(`
services:
  db: {image: IMAGE, volumes: ["keys:/keys"], deploy: {update_config: &fast {monitor: 500ms}}}
  app:
    image: IMAGE
    environment: {RELEASE: "${RELEASE:-1}"}
    volumes: ["DIR:/data", "keys:/keys:ro"]
    depends_on: [db]
    deploy: {update_config: *fast, rollback_config: *fast}
  proxy:
    image: IMAGE
    volumes: ["DIR/proxy/:/conf:ro"]
    depends_on: [app]
    deploy: {update_config: *fast, placement: {constraints: [node.hostname==w2]}}
volumes: {keys: {}}
`, "DIR", dir))
	wantMissing := func() {
		t.Helper()
		if _, err := os.Stat(dir); err == nil {
			t.Fatal("the directory was created")
		}
	}
	wantTogether := func() {
		t.Helper()
		for _, name := range []string{"dirs_db", "dirs_app", "dirs_proxy"} {
			if node := s.WantRunning(t, "m1", name, 1, time.Minute)[0].Node; node != "w2" {
				t.Errorf("%s runs on %s", name, node)
			}
		}
	}
	const deploy = "deploy --resolve-image never --copy-files"
	p.Must(t, "", deploy+" --plan", dir)
	wantMissing()
	p.Must(t, "", deploy+" --wait", dir)
	wantTogether()
	s.ExecInTask(t, "m1", "dirs_app", "sh", "-c", "echo kept >/data/proxy/file")
	p.Must(t, "", harness.DeployAndWait, "unchanged service dirs_app", "unchanged service dirs_proxy")
	p.Write(t, ".env", "RELEASE=2")
	p.Must(t, "", harness.DeployAndWait)
	p.Must(t, "", "rollback dirs_app")
	wantTogether()

	p.Must(t, "", "rm dirs")
	harness.Run(t, "mv", dir, dir+"-away")
	p.Must(t, "", deploy+" -d --timeout 2s") // the proxy's dependency cannot start
	harness.Eventually(t, time.Minute, "status names the directory", func() error {
		out, _ := p.Skep(t, "", "status") // the output decides
		return harness.Contains(out, "directory "+dir+" is missing on node w2")
	})
	wantMissing()
	harness.Run(t, "mv", dir+"-away", dir)
	wantTogether()
	p.WantFiles(t, "proxy", "kept\n", "/conf/file")

	// The flag also helps after a deployment without it, whose tasks were rejected.
	late := s.NewProject(t, "late", "services: {app: {image: IMAGE, volumes: ['"+dir+"-late:/data'], deploy: {update_config: {monitor: 500ms}}}}")
	late.Must(t, "", "deploy -d --resolve-image never", "--copy-files")
	harness.Eventually(t, time.Minute, "a task is rejected", func() error {
		return harness.Contains(s.Docker(t, "m1", "service", "ps", "late_app"), "Rejected")
	})
	late.Must(t, "", deploy+" --wait --timeout 30s")

	// A rule allows the directory, but not the project's own.
	ruled := s.NewProject(t, "ruled", "services: {app: {image: IMAGE, volumes: ['"+dir+"-ruled/a:/a', './b:/b']}}")
	ruled.Must(t, "", "policy set no-bind-mounts "+dir+"-ruled")
	ruled.Must(t, "", deploy, dir+"-ruled/a")
	s.WantRunning(t, "m1", "ruled_app", 1, 30*time.Second)
}
