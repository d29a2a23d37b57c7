package takeover

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"
)

// An image whose archive lacks a layer is pulled by its digest, from its own repository first.
func TestCopyOfIncompleteArchive(t *testing.T) {
	sum := "sha256:" + strings.Repeat("1", 64)
	for name, c := range map[string]struct {
		digests      []string
		served, fail string
		want         []string
	}{
		"own repository": {
			[]string{"mirror.test/db@" + sum, "db@" + sum}, "docker.io/library/db", "", []string{"pull docker.io/library/db", "tag db@" + sum},
		},
		"another repository": {
			[]string{"mirror.test/db@" + sum, "db@" + sum},
			"mirror.test/db", "",
			[]string{"pull docker.io/library/db", "pull mirror.test/db", "tag mirror.test/db@" + sum},
		},
		"no registry has it": {[]string{"db@" + sum}, "", "layer is missing; its registry", []string{"pull docker.io/library/db"}},
		"no digest":          {nil, "", "layer is missing", nil},
	} {
		var got []string
		engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			switch _, path, _ := strings.Cut(r.URL.Path, "/images/"); {
			case path == "db:1/json":
				_ = json.NewEncoder(w).Encode(image.InspectResponse{ID: sum, RepoDigests: c.digests})
			case path == "load":
				_, _ = io.WriteString(w, `{"error":"layer is missing"}`)
			case path == "create":
				got = append(got, "pull "+r.FormValue("fromImage"))
				if r.FormValue("fromImage") != c.served || r.FormValue("tag") != sum {
					http.NotFound(w, r)
				}
			case strings.HasSuffix(path, "/tag"):
				got = append(got, "tag "+strings.TrimSuffix(path, "/tag"))
			}
		}))
		api, err := client.New(client.WithHost("tcp://"+engine.Listener.Addr().String()), client.WithAPIVersion("1.48"))
		if err != nil {
			t.Fatal(err)
		}
		err = ImageCopier{From: api, To: api, Progress: func(string, ...any) {}}.Copy(t.Context(), "db:1", "db:1")
		engine.Close()
		if (err != nil) != (c.fail != "") || err != nil && !strings.Contains(err.Error(), c.fail) {
			t.Errorf("%s: %v, want %q", name, err, c.fail)
		}
		if d := cmp.Diff(c.want, got); d != "" {
			t.Errorf("%s: %s", name, d)
		}
	}
}
