package images

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
)

// TestSignatures reads real cosign signatures from a registry, with and without the referrers API.
func TestSignatures(t *testing.T) {
	recorded, err := txtar.ParseFile("testdata/cosign.txtar")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, f := range recorded.Files {
		files[f.Name] = strings.TrimSuffix(string(f.Data), "\n")
	}
	digest := files["digest"]
	list := "manifests/" + strings.Replace(digest, ":", "-", 1)
	huge, broken := "sha256:"+strings.Repeat("b", 64), "sha256:"+strings.Repeat("c", 64)
	files["manifests/"+huge] = strings.Repeat(" ", maxSignatureFile+1)
	n := newNode(t)
	closed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer closed.Close()
	for _, referrers := range []bool{false, true} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			path := strings.TrimPrefix(r.URL.Path, "/v2/shop/web/")
			if referrers && path == "referrers/"+digest {
				path = list
			} else if referrers && path == list {
				path = "" // clients write no list then
			}
			if referrers && path == list && r.URL.Query().Get("page") == "" { // a first page with unreadable bundles
				w.Header().Set("Link", "<"+r.URL.Path+`?page=2>; rel="next"`)
				_, _ = w.Write([]byte(`{"manifests":[{"digest":"` + huge + `"},{"digest":"` + broken + `"}]}`))
				return
			}
			if path == "manifests/"+broken {
				http.Error(w, "broken", http.StatusInternalServerError)
				return
			}
			text, ok := files[path]
			if !ok {
				http.NotFound(w, r)
				return
			}
			_, _ = w.Write([]byte(text))
		}))
		defer s.Close()
		host := strings.TrimPrefix(s.URL, "http://")
		found, err := n.Signatures(t.Context(), host+"/shop/web:1@"+digest, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"two.pub", "three.pub"} {
			keys, err := signatures.ParseKeys(name, []byte(files[name]))
			if err != nil {
				t.Fatal(err)
			}
			if signatures.SignedBy(keys, digest, found) == nil {
				t.Errorf("referrers %v: no signature by %s among %d", referrers, name, len(found))
			}
		}
		// A mirror that is down hides neither the signatures nor that there are none.
		certs := t.TempDir()
		hosts := fmt.Sprintf("server = %q\n[host.%q]\n", s.URL, closed.URL)
		if err := errors.Join(os.Mkdir(certs+"/"+host, 0o700), os.WriteFile(certs+"/"+host+"/hosts.toml", []byte(hosts), 0o600)); err != nil {
			t.Fatal(err)
		}
		n.cfg.Registries = registries.New(func() registries.Settings { return registries.Settings{CertsDirs: []string{certs}} })
		if again, err := n.Signatures(t.Context(), host+"/shop/web@"+digest, nil); err != nil || len(again) != len(found) {
			t.Errorf("behind a mirror that is down: %d signatures, %v", len(again), err)
		}
		if found, err := n.Signatures(t.Context(), host+"/shop/web@sha256:"+strings.Repeat("a", 64), nil); err != nil || len(found) != 0 {
			t.Errorf("an image without signatures: %v, %v", found, err)
		}
		s.Close()
		if _, err := n.Signatures(t.Context(), host+"/shop/web@"+digest, nil); model.KindOf(err) != model.Unavailable {
			t.Errorf("no registry: %v", err)
		}
	}
}
