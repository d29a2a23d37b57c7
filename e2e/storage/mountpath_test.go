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

	const cause = "wrote /data/log outside shop_data, which is now mounted at /srv"
	out, err := edited(":/data", ":/srv").Skep(t, "", strings.Fields(harness.DeployAndWait)...)
	if err == nil || !strings.Contains(out, cause) {
		t.Fatalf("a deployment with the wrong path: %v\n%s", err, out)
	}
	s.Dev(t, "kill", "m1")
	s.Dev(t, "start", "m1")
	s.WantProblem(t, "m1", time.Minute, cause)

	edited("/data", "/srv").Must(t, "", harness.DeployAndWait)
	p.WantFiles(t, "db", "start\nstart\n", "/srv/log")
	s.WantProblem(t, "m1", time.Minute)
}
