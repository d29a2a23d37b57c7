package storage

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// lateWriter appends to a file in the directory DIR, but only after it has started.
const lateWriter = `
services:
  db:
    image: IMAGE
    entrypoint: [sh, -c, "trap exit TERM; sleep 1; mkdir -p $$DIR; echo start >>$$DIR/log; sleep 9999 & wait"]
    environment: {DIR: /data}
    volumes: ["data:/data"]
    deploy:
      labels: {skep.stay: "true"}
      update_config: {monitor: 3s}
      restart_policy: {delay: 1s}
volumes: {data: {}}
`

// TestChangedMountPath moves a volume to another path. The task must fail only while its program uses the former one.
func TestChangedMountPath(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	edited := func(pairs ...string) *harness.Project {
		return s.NewProject(t, "shop", strings.NewReplacer(pairs...).Replace(lateWriter))
	}
	p := edited()
	p.Must(t, "", harness.DeployAndWait)

	out, err := edited(":/data", ":/srv").Skep(t, "", strings.Fields(harness.DeployAndWait)...)
	if err == nil || !strings.Contains(out, "--accept") {
		t.Fatalf("a script changes the path without consent: %v\n%s", err, out)
	}

	const accepted = harness.DeployAndWait + " --accept"
	const cause = "wrote /data/log outside shop_data, which is now mounted at /srv"
	out, err = edited(":/data", ":/srv").Skep(t, "", strings.Fields(accepted)...)
	if err == nil || !strings.Contains(out, cause) {
		t.Fatalf("a deployment with the wrong path: %v\n%s", err, out)
	}
	s.Dev(t, "kill", "m1")
	s.Dev(t, "start", "m1")
	s.WantProblem(t, "m1", time.Minute, cause)
	if tasks, err := s.Tasks(t, "m1", "shop_db"); err != nil || len(tasks) != 2 {
		t.Errorf("want the stopped task not to be restarted, got %v, %v", tasks, err)
	}
	p.Must(t, "", "rollback shop")
	p.WantFiles(t, "db", strings.Repeat("start\n", 2), "/data/log")

	_, _ = edited(":/data", ":/srv", "monitor:", "failure_action: rollback, monitor:").Skep(t, "", strings.Fields(accepted)...)
	p.WantFiles(t, "db", strings.Repeat("start\n", 3), "/data/log")

	edited("/data", "/srv").Must(t, "", accepted)
	p.WantFiles(t, "db", strings.Repeat("start\n", 4), "/srv/log")

	// The program has used the new path, so a later task may write to the former one.
	edited(":/data", ":/srv", "DIR: /data", "DIR: /data/tmp").Must(t, "", accepted)
	p.WantFiles(t, "db", "start\n", "/data/tmp/log")
	s.WantProblem(t, "m1", time.Minute)
}
