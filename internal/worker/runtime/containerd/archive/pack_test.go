package archive

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/skep-dev/skep/internal/worker/userns"
)

type writeCounter int

func (c *writeCounter) Write(p []byte) (int, error) {
	*c++
	return len(p), nil
}

func TestSmallFilesShareWrites(t *testing.T) {
	dir := t.TempDir()
	for i := range 100 {
		if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), []byte("data"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var writes writeCounter
	if err := newPacker(t.Context(), &writes, userns.Mapping{}).archive(f, "dir"); err != nil || writes != 1 {
		t.Errorf("100 small files took %d writes, want 1: %v", writes, err)
	}
}
