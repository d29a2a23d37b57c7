package storage

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// sharers are deployed in alphabetical order, so the one with a constraint and the one with both volumes come last.
const sharers = `
x-service: &service {image: IMAGE, deploy: {update_config: {monitor: 1s}}}
services:
  api: {<<: *service, volumes: ["data:/data:ro"]}
  blobs: {<<: *service, volumes: ["files:/files"]}
  db: {<<: *service, volumes: ["data:/data"], deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.role==worker]}}}
  tar: {<<: *service, volumes: ["data:/data:ro", "files:/files:ro"]}
volumes: {data: {}, files: {}}
`

// TestSharedVolumes checks that the services of a new stack see the same data, also after a move, a rename and a revert.
func TestSharedVolumes(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2)
	s.LoadImages(t)
	edited := func(pairs ...string) *harness.Project {
		return s.NewProject(t, "shop", strings.NewReplacer(pairs...).Replace(sharers))
	}
	edited(`api: {<<: *service,`, `api: {image: IMAGE, deploy: {replicas: 2},`).
		Must(t, "", "deploy --plan --resolve-image never", "its replicas share volume shop_data, so they run on one node")
	p := edited()
	p.Must(t, "", harness.DeployAndWait)
	s.ExecInTask(t, "m1", "shop_db", "sh", "-c", "echo rows >/data/a")
	s.ExecInTask(t, "m1", "shop_blobs", "sh", "-c", "echo blobs >/files/a")
	wantData := func() {
		t.Helper()
		p.WantFiles(t, "api", "rows\n", "/data/a")
		p.WantFiles(t, "tar", "rows\nblobs\n", "/data/a", "/files/a")
		s.WantProblem(t, "m1", time.Minute)
	}
	wantData()
	p.Must(t, "", "volume move shop_data", "done")
	p = edited("db:", "store:")
	p.Must(t, "", harness.DeployAndWait+" --prune")
	p.Must(t, "", "volume revert shop_store", "done")
	wantData()

	s.Docker(t, "m1", "service", "update", "--quiet", "--mount-add", "source=shop_more,target=/more", "shop_blobs")
	p.Must(t, "", "rollback shop_blobs --accept", "now mounts nothing at /more")
}
