package harness

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skep-dev/skep/e2e/testimage"
)

// RegistryPassword is distinctive enough not to appear in any file by chance.
const RegistryPassword = "c0mb-7341-honey"

// FillRegistry pushes a variant of the test image to a registry as hive/app:1.
func FillRegistry(t *testing.T, s *Swarm, m string, inner http.Handler) {
	t.Helper()
	img := SavedImage(t, s, m)
	f, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	f = f.DeepCopy()
	f.Config.Labels["ref"] = "pulled"
	img, err = mutate.ConfigFile(img, f)
	if err != nil {
		t.Fatal(err)
	}
	door := httptest.NewServer(inner)
	defer door.Close()
	tag, err := name.NewTag(strings.TrimPrefix(door.URL, "http://") + "/hive/app:1")
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.Write(tag, img); err != nil {
		t.Fatal(err)
	}
}

// SavedImage returns the test image as a node has stored it.
func SavedImage(t *testing.T, s *Swarm, node string) v1.Image {
	t.Helper()
	saved := filepath.Join(t.TempDir(), "saved.tar")
	s.Docker(t, node, "save", "-o", saved, testimage.V1)
	img, err := tarball.ImageFromPath(saved, nil)
	if err != nil {
		t.Fatal(err)
	}
	return img
}

// NodeRegistry serves a registry with one image on the loopback of a node's network namespace, over
// plain HTTP, to user bee with password honey. It returns its address.
func NodeRegistry(t *testing.T, s *Swarm, m string) string {
	t.Helper()
	l, err := ListenIn(t.Context(), s.Node(t, m).PID, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	FillRegistry(t, s, m, inner)
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "bee" || password != "honey" {
			w.Header().Set("WWW-Authenticate", `Basic realm="hive"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		inner.ServeHTTP(w, r)
	})}
	done := make(chan struct{})
	go func() {
		_ = server.Serve(l) // until the test closes it
		close(done)
	}()
	t.Cleanup(func() {
		_ = server.Close()
		<-done
	})
	return l.Addr().String()
}
