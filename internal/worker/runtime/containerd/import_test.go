package containerd_test

import (
	"bytes"
	"compress/gzip"
	"io"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TestImportStoresWhatItUnpacks checks both results of an import, which are made separately: the files and the blob.
func TestImportStoresWhatItUnpacks(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil)
	plain, err := io.ReadAll(mutate.Extract(busybox(t, v1.Config{})))
	if err != nil {
		t.Fatal(err)
	}
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	if _, err := w.Write(plain); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	want := digest.FromBytes(plain).String()
	for name, archive := range map[string][]byte{"plain": plain, "zipped": zipped.Bytes()} { // the second finds the snapshot
		_, err := b.ImportImage(t.Context(), bytes.NewReader(archive[:len(archive)/2+1]), runtime.NewImage{Name: name})
		if model.KindOf(err) != model.Invalid {
			t.Errorf("%s, truncated: %v", name, err)
		}
		if _, err := b.ImportImage(t.Context(), bytes.NewReader(archive), runtime.NewImage{Name: name}); err != nil {
			t.Fatal(err)
		}
		id := b.run(t, &container.Config{Image: name, Cmd: []string{"/bin/sh", "-c", "exit 7"}}, nil)
		if code := b.wait(t, id); code != 7 {
			t.Errorf("%s: exit code %d", name, code)
		}
		var saved bytes.Buffer
		if err := b.Save(t.Context(), []string{name}, &saved); err != nil {
			t.Fatal(err)
		}
		img, err := tarball.Image(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(saved.Bytes())), nil }, nil)
		if err != nil {
			t.Fatal(err)
		}
		layers, err := img.Layers()
		if err != nil {
			t.Fatal(err)
		}
		r, err := layers[0].Uncompressed()
		if err != nil {
			t.Fatal(err)
		}
		config, _ := img.ConfigFile() // Layers has read it
		if got, err := digest.FromReader(r); got.String() != want || config.RootFS.DiffIDs[0].String() != want {
			t.Errorf("%s: layer %s, %v in the configuration, want %s: %v", name, got, config.RootFS.DiffIDs, want, err)
		}
	}
}
