package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// uploads is a service with a directory of its project, whose replicas spread over the nodes.
const uploads = `
services:
  web:
    image: IMAGE
    entrypoint: [sh, -c, "touch /uploads/$$(hostname); exec sleep 9999"]
    stop_signal: SIGKILL
    volumes: ["./uploads:/uploads"]
    deploy: {replicas: 1, update_config: {monitor: 1s}}
`

// TestWaitEndsForChoice gives a converted directory two copies with `docker service scale`. Sharing it then needs a choice.
func TestWaitEndsForChoice(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", uploads)
	p.Must(t, "", harness.DeployAndWait+" --copy-files")
	if out, err := p.Skep(t, "", "scale", "shop_web=2"); err == nil || !strings.Contains(out, "needs consent") {
		t.Fatal(harness.Unexpected(out, err))
	}
	s.Docker(t, "m1", "service", "scale", "shop_web=2")

	file, err := os.ReadFile(filepath.Join(p.Dir, "compose.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	p.Write(t, "compose.yaml", strings.Replace(string(file), "replicas: 1", "replicas: 2", 1))
	out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait+" --timeout 1m")...)
	if err == nil || strings.Contains(out, "timed out") || !strings.Contains(out, "cannot start, because the shared volume shop_uploads") {
		t.Fatal(harness.Unexpected(out, err))
	}
	p.Must(t, "", "explain shop_web", "skep volume assign")
	p.Must(t, "", "volume assign shop_web m1")
	p.Must(t, "", harness.DeployAndWait)
	for _, task := range s.WantRunning(t, "m1", "shop_web", 2, time.Minute) {
		if task.Node != "m1" {
			t.Errorf("a replica runs on %s", task.Node)
		}
	}
}

// TestRemovalNamesData removes a database with a backup and a standby copy.
func TestRemovalNamesData(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newBackupSwarm(t, 1, 1)
	const web = "services:\n  web: {image: IMAGE, deploy: {update_config: {monitor: 1s}}}\n"
	p := s.NewProject(t, "shop", web+`
  db:
    image: IMAGE
    entrypoint: [sh, -c, "echo last words | tee /data/file; exec sleep 9999"]
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    deploy: {labels: {skep.backup: "`+yearly+`", skep.standby: 10s}, update_config: {monitor: 1s}}
volumes: {data: {}}
`)
	p.Must(t, "", harness.DeployAndWait)
	s.must(t, "volume backup shop_db", "succeeded")
	harness.Eventually(t, time.Minute, "the standby is listed", func() error {
		return harness.Contains(s.must(t, "--json volume ls", ""), `"STANDBY"`)
	})
	home := s.WantRunning(t, "m1", "shop_db", 1, time.Minute)[0].Node
	kept := []string{"volume shop_data stays on node " + home, "the backups of shop_db.1 stay on target nas"}
	all := append([]string{"is deleted, unless node " + home + " is down"}, kept...)
	s.NewProject(t, "shop", web).Must(t, "", "deploy --resolve-image never --prune --plan", all...)
	p.Must(t, "", "rm --service shop_db", all...)

	s.refused(t, "logs shop_db", "`skep logs --since 24h NODE`")
	harness.Eventually(t, time.Minute, "the node has the logs", func() error {
		return harness.Contains(s.must(t, "logs --since 24h "+home, ""), "last words")
	})
	p.Must(t, "", harness.DeployAndWait)
	p.Must(t, "", "rm shop", kept...)
}
