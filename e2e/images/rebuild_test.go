package images

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-dev/skep/e2e/harness"
)

// attested wraps an image as buildx does: in an index with a provenance record that differs each time.
func attested(t *testing.T, img v1.Image) v1.ImageIndex {
	t.Helper()
	digest, err := img.Digest()
	if err != nil {
		t.Fatal(err)
	}
	provenance, err := random.Image(100, 1)
	if err != nil {
		t.Fatal(err)
	}
	return mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: runtime.GOARCH}}},
		mutate.IndexAddendum{Add: provenance, Descriptor: v1.Descriptor{
			Platform:    &v1.Platform{OS: "unknown", Architecture: "unknown"},
			Annotations: map[string]string{"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": digest.String()},
		}})
}

// loadIndex loads an index on a node under a name.
func loadIndex(t *testing.T, s *harness.Swarm, node, ref string, index v1.ImageIndex) {
	t.Helper()
	dir := t.TempDir()
	path, err := layout.Write(dir+"/oci", empty.Index)
	if err == nil {
		err = path.AppendIndex(index, layout.WithAnnotations(map[string]string{"io.containerd.image.name": ref}))
	}
	if err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "tar", "-C", dir+"/oci", "-cf", dir+"/image.tar", ".")
	s.Docker(t, node, "load", "-i", dir+"/image.tar")
}

// TestRebuildRestartsNothing checks that the same image with a new attestation does not update a service, for every
// deployment method and image location.
func TestRebuildRestartsNothing(t *testing.T) {
	t.Parallel()
	const host = "127.0.0.1:5000"
	s := harness.NewSwarm(t, 1, 1)
	m, w := s.ByRole("manager")[0], s.ByRole("worker")[0]
	s.Docker(t, m, "load", "-i", harness.Images(t))
	base := harness.SavedImage(t, s, m)
	changed, err := mutate.CreatedAt(base, v1.Time{Time: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	door := httptest.NewServer(inner)
	defer door.Close()
	l, err := harness.ListenIn(t.Context(), s.Node(t, m).PID, host)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: inner}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	push := func(index v1.ImageIndex) {
		tag, err := name.NewTag(strings.TrimPrefix(door.URL, "http://") + "/pushed:1")
		if err == nil {
			err = remote.WriteIndex(tag, index)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(t.TempDir(), "compose.yaml")
	skep := func(args ...string) string {
		return harness.Run(t, "sh", append([]string{"-c", `"$@" 2>&1`, "sh", harness.SkepBinary(t), "-H", "unix://" + s.Node(t, m).Socket},
			args...)...)
	}
	for stack, c := range map[string]struct {
		image string
		build func(v1.ImageIndex)
	}{
		"here":   {host + "/here:1", func(i v1.ImageIndex) { loadIndex(t, s, m, host+"/here:1", i) }},
		"far":    {host + "/far:1", func(i v1.ImageIndex) { loadIndex(t, s, w, host+"/far:1", i) }},
		"pushed": {host + "/pushed:1", push},
	} {
		if err := os.WriteFile(file, []byte("services:\n  app:\n    image: "+c.image+"\n    deploy: {replicas: 0}\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		service := stack + "_app"
		pinned := func() string {
			return s.Docker(t, m, "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", service)
		}
		c.build(attested(t, base))
		skep("deploy", "-d", "--name", stack, file)
		first := pinned()
		for way, deploy := range map[string]func(){
			"skep deploy":           func() { skep("deploy", "-d", "--name", stack, file) },
			"docker stack deploy":   func() { s.Docker(t, m, "stack", "deploy", "-c", file, stack) },
			"docker service update": func() { s.Docker(t, m, "service", "update", "-d", "--image", c.image, service) },
		} {
			c.build(attested(t, base))
			if deploy(); pinned() != first || !strings.Contains(first, "@") {
				t.Errorf("%s, %s: %s became %s", stack, way, first, pinned())
			}
		}
		s.Docker(t, m, "service", "update", "-d", "--force", "--image", c.image, service)
		forced := pinned()
		c.build(attested(t, changed))
		if skep("deploy", "-d", "--name", stack, file); forced == first || pinned() == forced {
			t.Errorf("%s: first %s, forced %s, after a change %s", stack, first, forced, pinned())
		}
		if stack == "here" {
			loadIndex(t, s, w, c.image, attested(t, base))
			if out := skep("deploy", "-d", "--name", stack, file); !strings.Contains(out, "node "+w+" has a newer image called "+c.image) {
				t.Errorf("a newer build on another node: %s", out)
			}
		}
	}
}
