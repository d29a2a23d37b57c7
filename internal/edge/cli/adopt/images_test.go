package adopt

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/edge/compose"
)

// engineWithImages returns an engine that only inspects images.
func engineWithImages(t *testing.T, images map[string]image.InspectResponse) Engine {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, name, _ := strings.Cut(strings.TrimSuffix(r.URL.Path, "/json"), "/images/")
		found, ok := images[name]
		if !ok {
			http.NotFound(w, r)
			return
		}
		if r.FormValue("manifests") == "" {
			found.Manifests = nil
		}
		_ = json.NewEncoder(w).Encode(found)
	}))
	t.Cleanup(server.Close)
	api, err := client.New(client.WithHost("tcp://"+server.Listener.Addr().String()), client.WithAPIVersion("1.48"))
	if err != nil {
		t.Fatal(err)
	}
	return Engine{API: api}
}

// With the containerd image store, each build gives a tag another index, also if the manifest stays the same.
func TestImageAfterRebuild(t *testing.T) {
	index := func(id, manifest string) image.InspectResponse {
		return image.InspectResponse{ID: id, Manifests: []image.ManifestSummary{{ID: manifest}}}
	}
	docker := engineWithImages(t, map[string]image.InspectResponse{
		"web:1": index("now", "same"), "now": index("now", "same"), "earlier": index("earlier", "same"), "old": index("old", "other"),
	})
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte("services: {web: {image: 'web:1'}}"), 0o600); err != nil {
		t.Fatal(err)
	}
	stack, err := compose.Load(t.Context(), compose.Options{Name: "shop", Files: []string{file}})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		containers []string // each as IMAGE/MANIFEST
		want       string
	}{
		"its index is gone":       {[]string{"gone/same"}, "as it runs now."},
		"replicas of each build":  {[]string{"earlier/same", "gone/same", "now/same"}, "as it runs now."},
		"a changed build":         {[]string{"old/other"}, "Docker has a newer one of that name."},
		"replicas of both builds": {[]string{"now/same", "old/other"}, "up -d --no-deps web`."},
		"its manifest is gone":    {[]string{"gone/other"}, "--force-recreate web`"},
	} {
		a := &Adoption{plan: plan{docker: docker, node: engineWithImages(t, nil)}, images: map[string]*imageCopy{}}
		got := ""
		for _, text := range c.containers {
			id, manifest, _ := strings.Cut(text, "/")
			one := &dockerContainer{container.InspectResponse{
				Image: id, Config: &container.Config{Image: "web:1"}, State: &container.State{Running: true},
				ImageManifestDescriptor: &ocispec.Descriptor{Digest: digest.Digest(manifest)},
			}}
			p := &project{name: "shop", stack: stack, services: map[string][]*dockerContainer{"web": {one}}}
			if _, err := a.planImage(t.Context(), p, stack.Services[0], one); err != nil {
				got = err.Error()
			} else {
				got = a.Steps[len(a.Steps)-1].Why + "."
			}
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
