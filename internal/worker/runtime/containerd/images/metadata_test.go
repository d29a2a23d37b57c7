package images

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	fakeregistry "github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

func TestUnchangedManifestIsFetchedOnce(t *testing.T) {
	inner := fakeregistry.New(fakeregistry.Logger(log.New(io.Discard, "", 0)))
	var fetched atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			fetched.Add(1)
		}
		inner.ServeHTTP(w, r)
	}))
	defer s.Close()
	ref, err := name.ParseReference(strings.TrimPrefix(s.URL, "http://") + "/app:1")
	if err != nil {
		t.Fatal(err)
	}
	n := newNode(t)
	for release := range 2 {
		img, _ := newImage(t)
		if err := remote.Write(ref, img); err != nil {
			t.Fatal(err)
		}
		want, _ := img.Digest()
		fetched.Store(0)
		for range 3 {
			got, err := n.Distribution(t.Context(), ref.String(), nil)
			if err != nil || got.Descriptor.Digest.String() != want.String() || len(got.Platforms) != 1 {
				t.Fatalf("release %d: %+v, %v", release, got, err)
			}
		}
		if got := fetched.Load(); got != 1 {
			t.Errorf("release %d: the manifest was fetched %d times", release, got)
		}
	}
}
