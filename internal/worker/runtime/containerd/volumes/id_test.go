package volumes

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
)

func TestVolumeID(t *testing.T) {
	n := newNode(t)
	id := func(req volume.CreateRequest) string {
		t.Helper()
		if _, err := n.CreateVolume(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		id, err := n.VolumeID(t.Context(), req.Name)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	data := volume.CreateRequest{Name: "data"}
	first := id(data)
	if again := id(data); first == "" || again != first {
		t.Errorf("the id was %q, and is %q", first, again)
	}
	if err := os.WriteFile(filepath.Join(n.dir("data"), idFile), []byte("\xff damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	second := id(data)
	if second == first || !validID.MatchString(second) {
		t.Errorf("a volume with a damaged id has the id %q", second)
	}
	if err := os.RemoveAll(n.data("data")); err != nil {
		t.Fatal(err)
	}
	if got, err := n.VolumeID(t.Context(), "data"); model.KindOf(err) != model.NotFound {
		t.Errorf("a volume whose data is gone has the id %q, %v", got, err)
	}
	if err := n.RemoveVolume(t.Context(), "data", false); err != nil {
		t.Fatal(err)
	}
	if id(data) == second {
		t.Error("a volume that was removed and created again keeps its id")
	}
	if got := id(volume.CreateRequest{
		Name: "nfs", DriverOpts: map[string]string{"type": "nfs", "device": ":/export", "o": "addr=192.0.2.1"},
	}); got != "" {
		t.Errorf("a volume on shared storage has the id %q", got)
	}
}

func TestIDAfterLossOfData(t *testing.T) {
	for name, c := range map[string]struct {
		file    string // of the directory that comes back
		keepsID bool
	}{
		"the disk is put back": {"table", true},
		"an empty directory":   {},
		"a new file system":    {file: lostAndFound},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			_, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: "data"})
			succeed(t, err)
			before, err := n.VolumeID(t.Context(), "data")
			succeed(t, err)
			succeed(t, os.RemoveAll(n.data("data")))
			if n.checkData("data") == nil {
				t.Fatal("a container may start without the directory")
			}
			succeed(t, os.MkdirAll(filepath.Join(n.data("data"), c.file), 0o700))
			succeed(t, n.checkData("data"))
			succeed(t, os.WriteFile(filepath.Join(n.data("data"), "written by the container"), nil, 0o600))
			after, err := n.VolumeID(t.Context(), "data")
			if err != nil || (after == before) != c.keepsID {
				t.Errorf("the id was %q, and is %q, %v", before, after, err)
			}
		})
	}
}
