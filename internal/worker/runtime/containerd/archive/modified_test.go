package archive

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

func TestModifiedSince(t *testing.T) {
	dir := tree(t, "new/deep/file", "x", "old/file", "x", "old/empty/", "", "old/link", "->/new", "alias", "->/new")
	since, before := time.Now().Add(-time.Minute), time.Now().Add(-time.Hour)
	if err := os.Chtimes(filepath.Join(dir, "old/file"), before, before); err != nil {
		t.Fatal(err)
	}
	files := &FS{Running: open(t, dir)}
	for name, want := range map[string]string{"/new": "/new/deep/file", "/alias": "/alias/deep/file", "/old": "", "/old/file": ""} {
		if got, err := files.ModifiedSince(t.Context(), name, since); got != want || err != nil {
			t.Errorf("%s: %q, %v; want %q", name, got, err, want)
		}
	}
	if _, err := files.ModifiedSince(t.Context(), "/missing", since); model.KindOf(err) != model.NotFound {
		t.Errorf("a missing path: %v", err)
	}
}
