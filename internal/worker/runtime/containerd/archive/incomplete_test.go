package archive

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/worker/userns"
)

func TestFailedArchiveHasNoEndMarker(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out bytes.Buffer
	if err := newPacker(ctx, &out, userns.Mapping{}).archive(f, "dir"); err == nil || bytes.HasSuffix(out.Bytes(), make([]byte, 1024)) {
		t.Errorf("error %v, and %d bytes that must not end like a complete archive", err, out.Len())
	}
}
