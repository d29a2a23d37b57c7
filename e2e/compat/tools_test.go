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
	replayAgent(t, p)
	version := strings.TrimSpace(s.Docker(t, "m1", "version", "--format", "{{.Server.Version}}"))
	own := strings.TrimSpace(s.Docker(t, "m1", "node", "inspect", "self", "--format", "{{.Description.Engine.EngineVersion}}"))
	if want := "29.6.0+skep." + strings.Replace(own, "+", ".", 1); version != want {
		t.Errorf("the engine's version is %s, want %s", version, want)
	}
	p.Must(t, "", "--json status", own)
}

// replayAgent makes the calls with which Portainer's agent finds its node, its own address and its peers, and those that it
// passes on for the server.
func replayAgent(t *testing.T, p *harness.Project) {
	t.Helper()
	docker := func(args ...string) string { return strings.TrimSpace(p.Docker(t, "m1", args...)) }
	if got := docker("info", "--format", "{{.Name}} {{.Swarm.ControlAvailable}} {{len .Swarm.NodeID}}"); got != "m1 true 25" {
		t.Errorf("the node is described as %q", got)
	}
	own := strings.TrimSpace(p.ExecInTask(t, "m1", "tools_agent", "busybox", "hostname"))
	service := docker("container", "inspect", "--format", `{{index .Config.Labels "com.docker.swarm.service.name"}}`, own)
	var addresses []string
	const networks = "{{range $name, $n := .NetworkSettings.Networks}}{{$name}} {{$n.IPAddress}}\n{{end}}"
	for line := range strings.Lines(docker("container", "inspect", "--format", networks, own)) {
		name, address, _ := strings.Cut(strings.TrimSpace(line), " ")
		if docker("network", "inspect", "--format", "{{.Scope}} {{.Ingress}}", name) == "swarm false" {
			addresses = append(addresses, address)
		}
	}
	if len(addresses) != 1 {
		t.Fatalf("the agent's addresses in overlay networks are %q", addresses)
	}
	p.Must(t, "", "exec tools_agent busybox nslookup -type=a tasks."+service+". 127.0.0.11", addresses[0])
	for command, want := range map[string]string{
		"container ls --all": "tools_db.1", "volume ls": "tools_data", "network ls": "tools_default", "image ls": "MB", "node ls": "Leader",
		"service ps tools_db": "Running", "stats --no-stream " + own: "tools_agent",
	} {
		if err := harness.Contains(docker(strings.Fields(command)...), want); err != nil {
			t.Errorf("docker %s: %v", command, err)
		}
	}
	harness.CheckClientsRow(t, "[Portainer](#portainer)'s agent", "its calls, without the program",
		"finds its node, its address and its peers; lists objects; browses volumes", "")
}
