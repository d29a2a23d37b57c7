package compat

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// agentStack starts as the agent of Portainer does: it looks for its peers before it listens, and browses Docker's volumes.
const agentStack = `
services:
  db:
    image: IMAGE
    entrypoint: [sh, -c, "echo current >/data/table; exec sleep 9999"]
    init: true
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1s}}
  agent:
    image: IMAGE
    entrypoint: [sh, -c, "sleep 2; nslookup -type=a tasks.agent. 127.0.0.11 | grep -q '^Name:' && exec httpd -f -p 9001"]
    init: true
    ports: ["9001:9001"]
    volumes: ["/var/lib/docker/volumes:/var/lib/docker/volumes"]
    depends_on: [db]
    deploy: {mode: global, update_config: {monitor: 1s}, restart_policy: {condition: none}}
volumes: {data: {}}
`

// TestDockerConventions checks what programs that were made for Docker expect of their container and of the engine.
func TestDockerConventions(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	p := s.NewProject(t, "tools", agentStack)
	p.Must(t, "", harness.DeployAndWait)
	s.WantRunning(t, "m1", "tools_agent", 1, time.Minute)
	p.Must(t, "", "exec tools_agent busybox test -f /.dockerenv")
	if entries, _ := os.ReadDir("/var/lib/docker/volumes"); len(entries) == 0 {
		p.Must(t, "", "exec tools_agent cat /var/lib/docker/volumes/tools_data/_data/table", "current")
	}
	version := strings.TrimSpace(s.Docker(t, "m1", "version", "--format", "{{.Server.Version}}"))
	own := strings.TrimSpace(s.Docker(t, "m1", "node", "inspect", "self", "--format", "{{.Description.Engine.EngineVersion}}"))
	if want := "29.6.0+skep." + strings.Replace(own, "+", ".", 1); version != want {
		t.Errorf("the engine's version is %s, want %s", version, want)
	}
	p.Must(t, "", "--json status", own)
}
