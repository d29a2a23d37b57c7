package registries

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// Only Docker Hub is searched, at its configured address.
func TestSearch(t *testing.T) {
	slow.Skip(t)
	answer := http.StatusOK
	asked := ""
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked = r.URL.RequestURI()
		w.WriteHeader(answer)
		_, _ = io.WriteString(w, `{"num_results":1,"results":[{"name":"nginx","description":"a server","star_count":9,"is_official":true}]}`)
	}))
	t.Cleanup(hub.Close)
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, index), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, index, "hosts.toml"), []byte("server = \""+hub.URL+"\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := client(Settings{CertsDirs: []string{dir}})
	found, err := c.Search(t.Context(), "docker.io/library/nginx", 5)
	if err != nil || len(found) != 1 || found[0].Name != "nginx" || found[0].StarCount != 9 || asked != "/v1/search?n=5&q=nginx" {
		t.Errorf("%+v, %v; asked for %s", found, err, asked)
	}
	answer, asked = http.StatusTooManyRequests, ""
	if _, err := c.Search(t.Context(), "nginx", 5); model.KindOf(err) != model.Unavailable {
		t.Errorf("a hub that refuses: %v", err)
	}
	asked = ""
	for _, term := range []string{"https://docker.io/nginx", "registry.example/nginx", "localhost/x"} {
		if _, err := c.Search(t.Context(), term, 5); model.KindOf(err) != model.Invalid || asked != "" {
			t.Errorf("%s: %v; asked for %q", term, err, asked)
		}
	}
}
