package containerd_test

import (
	"io"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// Two images have the same files in differently compressed layers, so the second pull has nothing to unpack.
func TestSaveAfterPullOfUnpackedLayer(t *testing.T) {
	b, host := newBench(t, nil), newRegistry(t, "")
	layers, err := busybox(t, v1.Config{}).Layers()
	if err != nil {
		t.Fatal(err)
	}
	for tag, level := range map[string]int{"stored": 0, "compressed": 1} {
		layer, err := tarball.LayerFromOpener(layers[0].Uncompressed, tarball.WithCompressionLevel(level))
		if err != nil {
			t.Fatal(err)
		}
		img, err := mutate.AppendLayers(empty.Image, layer)
		if err != nil {
			t.Fatal(err)
		}
		ref, err := name.ParseReference(host + "/app:" + tag)
		if err != nil {
			t.Fatal(err)
		}
		if err := remote.Write(ref, img); err != nil {
			t.Fatal(err)
		}
		if err := b.Pull(t.Context(), ref.String(), "", nil, nil); err != nil {
			t.Fatal(err)
		}
		if err := b.Save(t.Context(), []string{ref.String()}, io.Discard); err != nil {
			t.Error(err)
		}
	}
}
