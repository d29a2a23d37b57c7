package e2e

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-dev/skep/e2e/testimage"
)

// TestBuildThroughProxy: ADD with a URL uses the daemon's proxy. The cache of that build outlasts a move of the data
// root.
func TestBuildThroughProxy(t *testing.T) {
	t.Parallel()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "from "+r.Host) }))
	defer proxy.Close()
	d, _ := builds(t)
	former := filepath.Join(d.dir, "former")
	moveTo := func(from, to string) {
		d.stop(t, syscall.SIGTERM)
		run(t, skepBinary(t), "down", "--data-root", from, "--exec-root", d.exec())
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
		d.start(t, "--data-root", to, "--http-proxy", proxy.URL)
	}
	dir := buildContext(t, "FROM "+testimage.V1+"\nADD http://files.invalid/file /file\n")
	build := func() string {
		if out := d.postBuild(t.Context(), t, url.Values{"t": {"added"}}, buildArchive(t, dir)); strings.Contains(out, "errorDetail") {
			t.Errorf("build: %s", out)
		}
		return d.docker(t, "images", "-q", "added")
	}
	moveTo(d.data(), former)
	first := build()
	moveTo(former, d.data())
	if second := build(); second != first {
		t.Errorf("the build after the move made the image %s, not %s from the cache", second, first)
	}
	if got := d.docker(t, "run", "--rm", "--entrypoint", "cat", "added", "/file"); got != "from files.invalid" {
		t.Errorf("the added file has %q", got)
	}
}
