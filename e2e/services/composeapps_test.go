package services

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// programMounts returns the compose volumes that mount a program of the host at /NAME.
func programMounts(t *testing.T, name string) string {
	t.Helper()
	program, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is not installed: it comes from conda-forge, by make deps-e2e", name)
	}
	mounts := fmt.Sprintf("%q", program+":/"+name+":ro")
	if loader := harness.DynamicLoader(t, program); loader != "" {
		file, err := filepath.EvalSymlinks(loader)
		if err != nil {
			t.Fatal(err)
		}
		mounts += fmt.Sprintf(", %q", file+":"+loader+":ro")
	}
	return mounts
}

// testEtcd runs members that are healthy only with a quorum, so they must find each other before they are healthy.
func testEtcd(t *testing.T, s *harness.Swarm) {
	p := s.NewProject(t, "kv", `
services:
  etcd:
    image: IMAGE
    entrypoint: [/etcd]
    hostname: "etcd{{.Task.Slot}}"
    volumes: [`+programMounts(t, "etcd")+`, `+programMounts(t, "etcdctl")+`]
    environment:
      ETCD_NAME: "etcd{{.Task.Slot}}"
      ETCD_DATA_DIR: /tmp/data
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd{{.Task.Slot}}:2380"
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd{{.Task.Slot}}:2379"
      ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
    healthcheck: {test: [CMD, /etcdctl, endpoint, health], interval: 2s, timeout: 10s, retries: 20}
    deploy: {replicas: 3, update_config: {monitor: 1s}}
`)
	p.Must(t, "", harness.DeployAndWait+" --timeout 2m")
	p.Must(t, "", "exec kv_etcd /etcdctl --endpoints etcd1:2379 put key value", "OK")
	p.Must(t, "", "exec kv_etcd /etcdctl --endpoints etcd3:2379 get key", "value")
	if all, err := s.Tasks(t, "m1", "kv_etcd"); err != nil || len(all) != 3 {
		t.Errorf("tasks were replaced: %v, %v", all, err)
	}
}

// testTraefikUpdate sets Traefik up as docs/reference/clients.md says, and sends requests through it during an update.
func testTraefikUpdate(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "front")
	p := s.NewProject(t, "site", `
services:
  web:
    image: IMAGE
    command: [serve, ":80", 300ms]
    env_file: [web.env]
    networks: [front]
    healthcheck: {test: [CMD, /bin/testapp, get, "http://127.0.0.1/"], interval: 500ms, timeout: 10s, retries: 40}
    deploy:
      replicas: 2
      update_config: {order: start-first, monitor: 1s}
      labels:
        traefik.enable: "true"
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.web.rule: Host(`+"`traefik`"+`)
        traefik.http.services.web.loadbalancer.server.port: "80"
  traefik:
    image: IMAGE
    entrypoint: [/traefik]
    command:
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=front
      - --entrypoints.web.address=:80
      - --global.checknewversion=false
    volumes: [`+programMounts(t, "traefik")+`, "`+s.Node(t, "m1").Socket+`:/var/run/docker.sock"]
    networks: [front]
    depends_on: [web]
    deploy: {placement: {constraints: [node.role==manager]}, update_config: {monitor: 1s}}
  client: {image: IMAGE, networks: [front], deploy: {update_config: {monitor: 1s}}}
networks: {front: {external: true}}
`)
	get := func(greeting string) func() error {
		return func() error {
			out, _ := p.Skep(t, "", "exec", "site_client", "/bin/testapp", "get", "http://traefik/")
			return harness.Contains(out, " "+greeting+" ")
		}
	}
	p.Write(t, "web.env", "GREETING=one")
	p.Must(t, "", harness.DeployAndWait)
	harness.Eventually(t, time.Minute, "Traefik answers", get("one"))

	// The load ends when it is sent SIGTERM.
	result := make(chan string, 1)
	go func() {
		out, _ := p.Skep(t, "", "exec", "site_client", "sh", "-c", "echo $$ >/tmp/load; exec /bin/testapp load http://traefik/ 5m 100")
		result <- out
	}()
	harness.Eventually(t, time.Minute, "the load runs", func() error {
		_, err := p.Skep(t, "", "exec", "site_client", "cat", "/tmp/load")
		return err
	})
	p.Write(t, "web.env", "GREETING=two")
	p.Must(t, "", harness.DeployAndWait, "updated service site_web")
	harness.Eventually(t, time.Minute, "the new version answers", get("two"))
	s.ExecInTask(t, "m1", "site_client", "sh", "-c", "kill $(cat /tmp/load)")
	out := <-result
	t.Log(strings.TrimSpace(out))
	if !strings.Contains(out, " requests, 0 failed") || strings.HasPrefix(out, "0 ") {
		t.Error("requests were lost")
	}
}
