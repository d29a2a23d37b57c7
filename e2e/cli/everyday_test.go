package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const everydayStack = `
services:
  db: {image: IMAGE, environment: [RELEASE=1], deploy: {update_config: {monitor: 1s}}}
  web: {image: IMAGE, environment: [RELEASE=1], depends_on: [db], secrets: [key], deploy: {update_config: {monitor: 1s}}}
secrets: {key: {file: ./key}}
`

// TestSingleServices restarts, deploys and removes one service of a stack, and leaves the other alone.
func TestSingleServices(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", everydayStack)
	p.Write(t, "key", "one")
	p.Must(t, "", harness.DeployAndWait)
	taskOf := func(service string) string { return s.WantRunning(t, "m1", service, 1, time.Minute)[0].ID }
	db, web := taskOf("shop_db"), taskOf("shop_web")

	if out, err := p.Skep(t, "", "restart", "shop_db", "shop_wep"); err == nil || !strings.Contains(out, "shop_wep") || taskOf("shop_db") != db {
		t.Errorf("a restart with a misspelled name: %v\n%s", err, out)
	}
	p.Must(t, "", "restart shop_db", "shop_db: 1/1 running")
	if taskOf("shop_db") == db || taskOf("shop_web") != web {
		t.Error("the restart has not replaced exactly the task of shop_db")
	}

	p.Write(t, "compose.yaml", strings.NewReplacer("IMAGE", testimage.V1, "RELEASE=1", "RELEASE=2").Replace(everydayStack))
	p.Write(t, "key", "two")
	if out, err := p.Skep(t, "", "deploy", "--service", "wep"); err == nil || !strings.Contains(out, "choose from db, web") {
		t.Errorf("a deployment with a misspelled service: %v\n%s", err, out)
	}
	p.Must(t, "", harness.DeployAndWait+" --prune --service db", "updated service shop_db")
	p.Must(t, "", "exec shop_db env", "RELEASE=2")
	if secrets := s.Docker(t, "m1", "secret", "ls", "--format", "{{.Name}}"); taskOf("shop_web") != web || strings.TrimSpace(secrets) != "shop_key" {
		t.Errorf("the deployment of db has changed shop_web or its secret: %s", secrets)
	}

	p.Must(t, "", "rm --service shop_db", "removed service shop_db")
	if left := s.Docker(t, "m1", "ps", "--quiet", "--filter", "name=shop_db"); strings.TrimSpace(left) != "" {
		t.Errorf("the container %s still runs", left)
	}
	p.Must(t, "", harness.DeployAndWait+" --service shop_web", "updated service shop_web") // without its dependency
	p.Must(t, "", "exec shop_web cat /run/secrets/key", "two")
}
