package local

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
)

func TestDamagedFilesInUse(t *testing.T) {
	for _, c := range []struct {
		aside            string
		started          time.Duration
		running, refused bool
	}{
		{"containerd/root.damaged", -time.Hour, true, true},
		{"containerd/snapshots.damaged", -time.Hour, true, true},
		{"containerd/root.damaged", time.Hour, true, false},
		{"containerd/root.damaged", -time.Hour, false, false},
		{"containers.db.damaged", -time.Hour, true, false},
	} {
		root := t.TempDir()
		if err := os.MkdirAll(filepath.Join(root, c.aside), 0o700); err != nil {
			t.Fatal(err)
		}
		state := &container.State{Running: c.running, StartedAt: time.Now().Add(c.started).Format(time.RFC3339Nano)}
		if err := checkDamagedUnused(root, []*container.InspectResponse{{Name: "/db", State: state}}); (err != nil) != c.refused {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
