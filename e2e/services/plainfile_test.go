package services

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// plainFile has no label for its data. Its arguments are the image, a directory and the port of the route.
const plainFile = `x-app: &app {image: %[1]q, command: serve, stop_signal: SIGKILL}
services:
  web:
    <<: *app
    volumes: ["uploads:/uploads"]
    deploy: {replicas: 2, update_config: {monitor: 1s}, labels: {skep.https: shop.test=%[3]d}}
  db: {<<: *app, volumes: ["data:/db"], deploy: {update_config: {monitor: 10ms}}}
  files: {<<: *app, volumes: ["%[2]s:/files"], deploy: {update_config: {monitor: 10ms}}}
volumes: {uploads: {}, data: {name: shop-data}}
`

// TestPlainFile deploys from a script that reads only exit codes.
func TestPlainFile(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	const deploy = "deploy --resolve-image never"
	dir := t.TempDir()
	p := s.NewProject(t, "shop", fmt.Sprintf(plainFile, testimage.V1, dir, 80))
	refused := func(command string, texts ...string) {
		t.Helper()
		out, err := p.Skep(t, "", strings.Fields(command)...)
		for _, text := range texts {
			if err == nil || !strings.Contains(out, text) {
				t.Fatalf("skep %s does not fail with %q: %v\n%s", command, text, err, out)
			}
		}
	}
	p.Must(t, "", "https enable")
	p.Must(t, "", deploy)

	p.Must(t, "", "exec shop_web.1 touch /uploads/photo")
	p.Must(t, "", "exec shop_web.2 ls /uploads", "photo")
	p.Must(t, "", "volume ls shop_files", "protected")
	refused(deploy+" --name staging --except web", "staging_db would write to shop-data", "staging_files would write to "+dir, "--accept")
	refused("scale shop_db=2", "shop_db goes from one replica", "--accept")
	p.Write(t, "compose.yaml", fmt.Sprintf(plainFile, testimage.V1, dir, 8081))
	refused(deploy, "does not listen at port 8081")
	p.Write(t, "compose.yaml", fmt.Sprintf(plainFile, testimage.V1, dir, 80))
	p.Must(t, "", deploy)

	p.Must(t, "", "scale shop_db=0")
	for _, node := range []string{"m1", "w1"} {
		s.Docker(t, node, "container", "prune", "--force")
		if out := s.Docker(t, node, "volume", "prune", "--all", "--force"); strings.Contains(out, "shop-data") {
			t.Errorf("node %s has pruned the database: %s", node, out)
		}
	}
}
