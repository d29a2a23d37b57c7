package interop

import (
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// registryAddress is where serveRegistry listens on each node.
const registryAddress = "127.0.0.1:5000"

func newRegistry() http.Handler { return registry.New(registry.Logger(log.New(io.Discard, "", 0))) }

// serveRegistry serves one registry on the loopback of several nodes.
func serveRegistry(t *testing.T, s *harness.Swarm, handler http.Handler, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		server := &httptest.Server{Config: &http.Server{Handler: handler}}
		if err := harness.InNetNS("/run/netns/skep-"+s.Name+"-"+node, func() (err error) {
			server.Listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", registryAddress)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		server.Start()
		t.Cleanup(server.Close)
	}
}

// publishOfficial pushes the test image, with a variable VERSION, as official images are published: in an index with other
// platforms, some of which this machine can run, and with an attestation for each. It returns the digest of the index.
func publishOfficial(t *testing.T, handler http.Handler, repository, version string) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	tag, err := name.NewTag(testimage.V1)
	check(err)
	own, err := tarball.ImageFromPath(harness.Images(t), &tag)
	check(err)
	var index v1.ImageIndex = empty.Index
	for _, text := range []string{"linux/" + runtime.GOARCH, "linux/386", "linux/arm/v7", "linux/s390x"} {
		platform, err := v1.ParsePlatform(text)
		check(err)
		img := own
		if platform.Architecture != runtime.GOARCH {
			img, err = random.Image(100, 1)
			check(err)
		}
		config, err := img.ConfigFile()
		check(err)
		config = config.DeepCopy()
		config.OS, config.Architecture, config.Variant = platform.OS, platform.Architecture, platform.Variant
		config.Config.Env = append(config.Config.Env, "VERSION="+version)
		img, err = mutate.ConfigFile(img, config)
		check(err)
		sum, err := img.Digest()
		check(err)
		statement, err := mutate.AppendLayers(mutate.MediaType(empty.Image, types.OCIManifestSchema1),
			static.NewLayer([]byte(`{"subject":"`+sum.String()+`"}`), "application/vnd.in-toto+json"))
		check(err)
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: platform}},
			mutate.IndexAddendum{Add: statement, Descriptor: v1.Descriptor{
				Platform:    &v1.Platform{OS: "unknown", Architecture: "unknown"},
				Annotations: map[string]string{"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": sum.String()},
			}})
	}
	door := httptest.NewServer(handler)
	defer door.Close()
	tag, err = name.NewTag(door.Listener.Addr().String() + "/" + repository)
	check(err)
	check(remote.WriteIndex(tag, index))
	sum, err := index.Digest()
	check(err)
	return sum.String()
}

// TestAdoptOfficialImage adopts an image for many platforms, and recovers its service on a new server after the tag has moved.
func TestAdoptOfficialImage(t *testing.T) {
	const image = registryAddress + "/db"
	h, handler := newComposeHost(t, 0), newRegistry()
	serveRegistry(t, h.s, handler, "d1") // Skep must do without it until its server is lost
	original := publishOfficial(t, handler, "db", "17")
	h.write(t, "app/compose.yaml", `services: {db: {image: "`+image+`", command: [serve], restart: always}}`)
	h.compose(t, "app", "up", "--detach")
	publishOfficial(t, handler, "db", "18")
	h.importing(t, "--project app --stop-source --start", "copied image")
	const fields = `{{index .Spec.Labels "skep.adopted.image"}} {{json .Spec.TaskTemplate}}`
	adopted := h.s.Docker(t, "m1", "service", "inspect", "--format", fields, "app_db")
	wantTexts(t, adopted, original+" ", image+":latest@sha256:")

	dir := t.TempDir()
	key, backup := filepath.Join(dir, "key"), filepath.Join(dir, "swarm.backup")
	_, recipient, _ := strings.Cut(mustSkep(t, h.s, "backup", "keygen", "-o", key), "age1")
	mustSkep(t, h.s, "backup", "create", "-r", "age1"+strings.Fields(recipient)[0], "-o", backup)
	h.s.Dev(t, "kill", "m1", "--containers")
	s := harness.NewSwarm(t, 1, 0)
	serveRegistry(t, s, handler, "m1")
	mustSkep(t, s, "nodes", "leave", "--force", "--yes")
	mustSkep(t, s, "backup", "restore", "-i", key, "--alone", backup)
	harness.Eventually(t, 2*time.Minute, "the service has a container", func() error {
		return harness.Contains(s.Docker(t, "m1", "ps", "--format", "{{.Names}}"), "app_db.1.")
	})
	wantTexts(t, s.Docker(t, "m1", "ps", "--no-trunc", "--format", "{{.Image}}"), original)
	if got, err := s.Exec(t, "m1", "app_db", "sh", "-c", "echo $VERSION"); err != nil || got != "17" {
		t.Errorf("the task has version %s: %v", got, err)
	}
	if now := s.Docker(t, "m1", "service", "inspect", "--format", fields, "app_db"); now != adopted {
		t.Errorf("the service was\n%s\nand is\n%s", adopted, now)
	}
}

func mustSkep(t *testing.T, s *harness.Swarm, args ...string) string {
	t.Helper()
	out, err := s.TrySkep(t, 2*time.Minute, "m1", args...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// TestLoadOfficialImage gives Skep such an image with `skep load`, `docker load` and the import of a swarm, without a registry.
func TestLoadOfficialImage(t *testing.T) {
	const image = registryAddress + "/db:latest"
	h, handler := newComposeHost(t, 1), newRegistry()
	serveRegistry(t, h.s, handler, "d1")
	publishOfficial(t, handler, "db", "17")
	archive := filepath.Join(t.TempDir(), "db.tar")
	h.s.Docker(t, "d1", "pull", image)
	h.s.Docker(t, "d1", "save", "-o", archive, image)
	h.s.Docker(t, "m1", "load", "-i", archive)
	h.s.Docker(t, "m1", "rmi", image)
	mustSkep(t, h.s, "load", archive)

	// A worker copies it, and Docker loads what Skep saves.
	h.s.Docker(t, "m1", "service", "create", "--detach", "--name", "loaded", "--constraint", "node.role==worker", image, "serve")
	h.s.WantRunning(t, "m1", "loaded", 1, time.Minute)
	h.s.Docker(t, "m1", "save", "-o", archive, image)
	h.s.Docker(t, "d1", "rmi", image)
	h.s.Docker(t, "d1", "load", "-i", archive)
	wantTexts(t, h.s.Docker(t, "d1", "image", "inspect", image), "VERSION=17")

	publishOfficial(t, handler, "web", "2")
	h.s.Docker(t, "d1", "swarm", "init", "--advertise-addr", h.s.Node(t, "d1").Addr)
	h.s.Docker(t, "d1", "service", "create", "--detach", "--name", "web", "--stop-grace-period", "1s", registryAddress+"/web", "serve")
	h.s.WantRunning(t, "d1", "web", 1, time.Minute)
	h.importing(t, "--stop-source --start", "copied image")
	h.s.WantRunning(t, "m1", "web", 1, time.Minute)
}

// TestAdoptRebuiltImage adopts a service after Compose has built its image again, with and without a change.
func TestAdoptRebuiltImage(t *testing.T) {
	if harness.EngineVersion() != "29" {
		t.Skip("only the containerd image store drops the image of a container: run make interop-29")
	}
	h := newComposeHost(t, 0)
	// Without Buildx, Compose uses the classic builder, which makes no index.
	buildx, err := exec.LookPath("docker-buildx")
	if err != nil {
		t.Skip("no docker-buildx: run make interop-29 with micromamba")
	}
	const plugin = "docker/cli-plugins/docker-buildx" // conda-forge's build reports no version, which Compose needs
	h.write(t, plugin, `#!/bin/sh
[ "$1" = docker-cli-plugin-metadata ] && exec echo '{"SchemaVersion":"0.1.0","Vendor":"Docker Inc.","Version":"v0.34.1"}'
exec `+buildx+` "$@"
`)
	harness.Run(t, "chmod", "755", filepath.Join(h.dir, plugin))
	compose := func(args ...string) {
		t.Helper()
		harness.Run(t, "env", append([]string{
			"--chdir", filepath.Join(h.dir, "app"), "DOCKER_CONFIG=" + filepath.Join(h.dir, "docker"),
			"DOCKER_HOST=unix://" + h.s.Node(t, "d1").Socket, "docker-compose",
		}, args...)...)
	}
	h.write(t, "app/compose.yaml", "services: {web: {build: ., command: [serve], restart: always}}\n")
	buildAgain := func() {
		t.Helper()
		compose("up", "--detach", "--build")
		id := strings.TrimSpace(h.s.Docker(t, "d1", "inspect", "--format", "{{.Image}}", "app-web-1"))
		mustBeRefused(t, h.s, "d1", "No such image", "image", "inspect", id)
	}
	h.write(t, "app/Dockerfile", "FROM "+testimage.V1+"\nENV BUILT=first\n")
	compose("up", "--detach", "--build")
	buildAgain()
	h.write(t, "app/Dockerfile", "FROM "+testimage.V1+"\nENV BUILT=second\n")
	compose("build")
	out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), h.importArgs(t, "--project app --stop-source --start")...)
	_, advice, _ := strings.Cut(out, "recreate it with `docker compose ")
	advice, _, _ = strings.Cut(advice, "`")
	if err == nil || !strings.Contains(advice, "--force-recreate") {
		t.Fatalf("the import of a container whose image is gone: %v\n%s", err, out)
	}
	compose(strings.Fields(advice)...)

	buildAgain()
	h.importing(t, "--project app --stop-source --start", "copied image")
	if got := execTask(t, h.s, "m1", "app_web", "echo $BUILT"); got != "second" {
		t.Errorf("the task has the %s build", got)
	}
}
