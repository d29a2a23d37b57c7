package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// builtStack has two services from one Dockerfile. Only web fails with a bad release.
const builtStack = `
x-app: &app
  build: .
  stop_signal: SIGKILL
  deploy: {update_config: {failure_action: rollback, monitor: 2s}, rollback_config: {monitor: 1s}}
services:
  web: {<<: *app, entrypoint: [sh, -c, "! grep Error /release && exec sleep 9999"]}
  worker: {<<: *app, entrypoint: [sleep, "9999"]}
`

// TestBuiltReleases releases built images, one of which leaves the stack with two releases, and then frees the disks.
func TestBuiltReleases(t *testing.T) {
	t.Parallel()
	const metrics = "127.0.0.1:9323"
	s := harness.NewSwarm(t, 1, 0, "--daemon-arg=--metrics-addr="+metrics)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", builtStack)
	p.Write(t, "Dockerfile", "FROM "+testimage.V1+"\nCOPY release /release\n")
	p.Write(t, "release", "1\n")
	p.Must(t, "", "deploy --wait")
	page := harness.Run(t, "nsenter", "--net="+harness.NetNS(s.Node(t, "m1").PID), "curl", "-fsS", "--noproxy", "*", "http://"+metrics+"/metrics")
	for _, name := range []string{"cpu_seconds_total", "memory_bytes", "network_received_bytes_total", "network_sent_bytes_total"} {
		if want := "skep_task_" + name + `{service="shop_web",slot="1",stack="shop",task_id="`; !strings.Contains(page, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}

	p.Write(t, "release", "KeyError: 2\n")
	out, err := p.Skep(t, "", "deploy", "--wait")
	if err == nil || strings.Count(out, "KeyError") != 1 || !strings.Contains(out, "skep.rollback: stack") {
		t.Errorf("the deployment must show its cause once, and name the label: %v", harness.Unexpected(out, err))
	}
	s.WantProblem(t, "m1", time.Minute, "stack shop runs two releases", "rolled back in shop_web, but not in shop_worker")
	p.Must(t, "", "deploy --wait --service worker")
	s.WantProblem(t, "m1", time.Minute, "stack shop runs two releases")
	p.Must(t, "", "disk prune", "removed 0 images")
	p.Must(t, "", "rollback shop")
	p.WantFiles(t, "worker", "1\n", "/release")
	s.WantProblem(t, "m1", time.Minute)
	if out, err := p.Skep(t, "", "scale", "shop_worker=2"); err != nil || strings.Contains(out, "newer image") {
		t.Errorf("scaling after a rollback: %v", harness.Unexpected(out, err))
	}

	p.Write(t, "release", "3\n")
	p.Must(t, "", "deploy --wait")
	p.Must(t, "", "rm shop")
	var disks []skepclient.NodeDisk
	harness.Eventually(t, time.Minute, "the images of the earlier releases are reclaimable", func() error {
		out, err := p.Skep(t, "", "--json", "disk", "prune")
		if err != nil || json.Unmarshal([]byte(out), &disks) != nil || disks[0].RemovedImages == 0 {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	if d := disks[0]; d.Hostname != "m1" || d.Free <= 0 || d.Size < d.Free || d.Images == 0 || d.BuildCache != 0 {
		t.Errorf("after the prune: %+v", d)
	}
	s.Docker(t, "m1", "image", "inspect", testimage.V1, testimage.V2) // which were loaded
	p.Must(t, "", "disk m1", "RECLAIMABLE", "m1")
}
