package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/volume"
)

func TestWrittenFiles(t *testing.T) {
	n, built := newNode(t), time.Unix(1e9, 0)
	v, err := n.CreateVolume(t.Context(), volume.CreateRequest{})
	succeed(t, err)
	write := func(dir, name, content string, at time.Time) error {
		path := filepath.Join(dir, name)
		return errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(path, []byte(content), 0o600), os.Chtimes(path, at, at))
	}
	succeed(t, n.stagingOf(n.get(v.Name)).fill(func(dir string) error {
		return errors.Join(write(dir, "seed", "image", built), write(dir, "future", "image", time.Now().Add(time.Hour)))
	}))
	want := func(what string, files, bytes uint64) {
		t.Helper()
		if got, err := n.WrittenFiles(t.Context(), v.Name); got.Files != files || got.Bytes != bytes || err != nil {
			t.Errorf("%s: %d files of %d bytes, %v; want %d of %d", what, got.Files, got.Bytes, err, files, bytes)
		}
	}
	want("filled by the image", 0, 0)
	time.Sleep(20 * time.Millisecond) // the clock of files ticks every 10 ms or less
	succeed(t, os.Mkdir(filepath.Join(v.Mountpoint, "tmp"), 0o700))
	want("a directory", 0, 0)
	succeed(t, write(filepath.Join(v.Mountpoint, "tmp"), "unpacked", "abc", built))
	want("a new file with an old date", 1, 3)
	succeed(t, os.WriteFile(filepath.Join(v.Mountpoint, "seed"), []byte("changed"), 0o600))
	want("a changed file", 2, 10)
}

func TestWrittenAt(t *testing.T) {
	n, at := newNode(t), time.Unix(1e9, 0)
	n.store(t, "data", "rows")
	older := filepath.Join(n.data("data"), "older")
	succeed(t, errors.Join(os.WriteFile(older, nil, 0o600), os.Chtimes(older, at, at.Add(-time.Hour))))
	succeed(t, os.Chtimes(filepath.Join(n.data("data"), "f"), at, at))
	list, _, err := n.DescribeVolumes(t.Context(), nil)
	succeed(t, err)
	if empty, err := n.VolumeEmpty(t.Context(), "data"); empty || err != nil || !list[0].GetWrittenAt().AsTime().Equal(at) {
		t.Errorf("empty: %t, %v; %v", empty, err, list)
	}
}
