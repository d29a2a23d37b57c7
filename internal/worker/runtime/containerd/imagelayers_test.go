package containerd_test

import (
	"errors"
	"io"
	"testing"

	"github.com/google/go-containerregistry/pkg/compression"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Images have the same files in differently compressed layers, so only the first pull has anything to unpack.
func TestImagesAfterPullOfUnpackedLayer(t *testing.T) {
	slow.Skip(t)
	b, host, other := newBench(t, nil).withBusybox(t), newRegistry(t, ""), newRegistry(t, "")
	layers, err := busybox(t, v1.Config{}).Layers()
	if err != nil {
		t.Fatal(err)
	}
	plain, err := layers[0].Uncompressed()
	if err != nil {
		t.Fatal(err)
	}
	files, err := io.ReadAll(plain)
	if err != nil {
		t.Fatal(err)
	}
	kinds := map[string]v1.Layer{"plain": static.NewLayer(files, types.OCIUncompressedLayer)}
	for tag, options := range map[string][]tarball.LayerOption{
		"gzip": {tarball.WithCompressionLevel(0)},
		"zstd": {tarball.WithCompression(compression.ZStd), tarball.WithMediaType(types.OCILayerZStd)},
	} {
		kinds[tag], err = tarball.LayerFromOpener(layers[0].Uncompressed, options...)
		if err != nil {
			t.Fatal(err)
		}
	}
	for tag, layer := range kinds {
		img, err := mutate.AppendLayers(mutate.MediaType(empty.Image, types.OCIManifestSchema1), layer)
		if err != nil {
			t.Fatal(err)
		}
		ref, err := name.ParseReference(host + "/app:" + tag)
		if err == nil {
			err = remote.Write(ref, img)
		}
		if err == nil {
			err = b.Pull(t.Context(), ref.String(), "", nil, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		id := b.create(t, &container.Config{Image: ref.String(), Cmd: []string{"true"}}, nil)
		copied, committed := other+"/app:"+tag, other+"/committed:"+tag
		_, err = b.Commit(t.Context(), id, false, runtime.NewImage{Name: committed})
		if err := errors.Join(err, b.Tag(t.Context(), ref.String(), copied), b.Save(t.Context(), []string{copied, committed}, io.Discard),
			b.Push(t.Context(), copied, "", nil, nil), b.Push(t.Context(), committed, "", nil, nil)); err != nil {
			t.Errorf("%s: %v", tag, err)
		}
	}
}
