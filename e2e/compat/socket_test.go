package compat

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// shopRoute puts the web service of examples/shop behind Traefik.
const shopRoute = `
services:
  web:
    networks: [default, front]
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.shop.rule: Host("shop.test")
        traefik.http.services.shop.loadbalancer.server.port: "8000"
networks:
  front: {external: true}
`

// traefikStack takes the image, and the mounts of the program.
const traefikStack = `
services:
  traefik:
    image: %s
    user: "1234"
    entrypoint: [/traefik]
    command: [--entrypoints.web.address=:8000, --providers.swarm.exposedbydefault=false, --providers.swarm.network=front,
      --providers.swarm.refreshseconds=1]
    volumes: [%s]
    networks: [front]
    ports: [{published: 18080, target: 8000, mode: host}]
    deploy:
      labels: {skep.api: discovery, skep.api.stacks: "*"}
      placement: {constraints: [node.role==worker]}
networks:
  front: {external: true}
`

// TestTraefikSocket routes examples/shop with a Traefik that runs on a worker and has only a discovery socket. It keeps
// its routes and learns new ones through a leader change, a restart of its node's daemon and the loss of the quorum.
func TestTraefikSocket(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	program, err := exec.LookPath("traefik")
	if err != nil {
		t.Skip("traefik is not installed: it comes with conda-forge's traefik")
	}
	s := harness.NewSwarm(t, 3, 1)
	s.LoadImages(t)
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "front")
	deployShop(t, s)
	mounts := program + ":/traefik:ro"
	if loader := harness.DynamicLoader(t, program); loader != "" {
		file, err := filepath.EvalSymlinks(loader)
		if err != nil {
			t.Fatal(err)
		}
		mounts += ", " + file + ":" + loader + ":ro"
	}
	s.NewProject(t, "edge", fmt.Sprintf(traefikStack, testimage.V1, mounts)).Must(t, "", harness.DeployAndWait)
	traefik := s.Docker(t, "w1", "ps", "-q", "--filter", "name=edge_traefik")
	get := func(host string) error {
		_, err := harness.Try(t, 10*time.Second, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "w1", "curl",
			"-sSf", "-H", "Host: "+host, "http://127.0.0.1:18080/health")
		return err
	}
	harness.Eventually(t, time.Minute, "Traefik routes the shop", func() error { return get("shop.test") })

	for _, request := range [][]string{
		{"POST", "/services/create", "{}"},
		{"POST", "/services/shop_web/update?version=1", "{}"},
		{"DELETE", "/services/shop_web"},
		{"POST", "/containers/create", "{}"},
		{"POST", "/containers/shop_web.1/exec", `{"Cmd":["true"]}`},
		{"POST", "/networks/create", `{"Name":"x"}`},
		{"POST", "/secrets/create", "{}"},
		{"POST", "/nodes/w1/update?version=1", "{}"},
		{"GET", "/configs"},
		{"GET", "/swarm"},
	} {
		if out := s.ExecIn(t, "w1", traefik, append([]string{"/bin/testapp", "api"}, request...)...); !strings.HasPrefix(out, "403") {
			t.Errorf("%q: %s", request, out)
		}
	}

	// learns checks that the shop's route is there, and that Traefik finds a new service.
	learns := func(name, manager string) {
		t.Helper()
		harness.Eventually(t, time.Minute, "the shop is served", func() error { return get("shop.test") })
		begin := time.Now()
		s.DockerAfterElection(t, manager, "service", "create", "--detach", "--no-resolve-image", "--name", name, "--network", "front",
			"--constraint", "node.role==worker", "--label", "traefik.enable=true", "--label", "traefik.http.routers."+name+".rule=Host(`"+name+"`)",
			"--label", "traefik.http.services."+name+".loadbalancer.server.port=80", testimage.V1, "serve", ":80")
		harness.Eventually(t, 2*time.Minute, "Traefik finds "+name, func() error { return get(name) })
		t.Logf("%s: routed after %s", name, time.Since(begin).Round(100*time.Millisecond))
	}
	if leader, err := s.Leader(t, "m1"); leader != "m1" {
		t.Fatalf("the leader is %q: %v", leader, err)
	}
	s.Dev(t, "kill", "m1")
	learns("after-failover", "m2")
	s.Dev(t, "kill", "w1")
	s.Dev(t, "start", "w1")
	learns("after-restart", "m2")
	s.Dev(t, "kill", "m2")
	harness.Eventually(t, time.Minute, "the socket responds with 503", func() error {
		return harness.Contains(s.ExecIn(t, "w1", traefik, "/bin/testapp", "api", "GET", "/services"), `503 {"message"`)
	})
	for range 10 {
		time.Sleep(500 * time.Millisecond)
		if err := get("shop.test"); err != nil {
			t.Errorf("without a quorum: %v", err)
		}
	}
	s.Dev(t, "start", "m1")
	s.Dev(t, "start", "m2")
	learns("after-outage", "m3")
	if now := s.Docker(t, "w1", "ps", "-q", "--filter", "name=edge_traefik"); now != traefik {
		t.Errorf("Traefik's container %s was replaced by %s", traefik, now)
	}
	harness.Eventually(t, time.Minute, "status reports no problem", func() error {
		out, err := s.Skep(t, "m3", "status")
		if err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

// deployShop runs examples/shop with a route for Traefik. Its tasks are on m3 and the worker, which keep running.
func deployShop(t *testing.T, s *harness.Swarm) {
	t.Helper()
	built, err := harness.Try(t, 15*time.Minute, "../../tools/shop-images.sh")
	if err != nil {
		t.Fatalf("build the images: %v", err)
	}
	built = strings.TrimSpace(built)
	images, err := os.ReadFile(filepath.Join(built, "images.env"))
	if err != nil {
		t.Fatal(err)
	}
	p := s.NewProject(t, "shop", "")
	if err := errors.Join(os.Remove(filepath.Join(p.Dir, "compose.yaml")), os.CopyFS(p.Dir, os.DirFS("../../examples/shop"))); err != nil {
		t.Fatal(err)
	}
	p.Write(t, ".env", string(images))
	p.Write(t, "route.yaml", shopRoute)
	s.Docker(t, "m3", "load", "-i", filepath.Join(built, "images.tar"))
	for _, secret := range []string{"shop_admin_password", "shop_db_password"} {
		s.Pipe(t, "m1", "password\n", "secret", "create", secret, "-")
	}
	for _, m := range []string{"m1", "m2"} {
		s.Docker(t, "m1", "node", "update", "--availability", "pause", m)
	}
	s.EnableHTTPS(t, "m1")
	p.Must(t, "", harness.DeployAndWait+" --timeout 4m compose.yaml route.yaml")
}
