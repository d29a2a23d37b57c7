package main

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
)

// TestLayersAreReadAsContainerdDoes compares compressedLayers with the handler that it replaces.
func TestLayersAreReadAsContainerdDoes(t *testing.T) {
	text := bytes.Repeat([]byte("some file\n"), 200_000)
	pack := func(kind compression.Compression) []byte {
		var b bytes.Buffer
		w, err := compression.CompressStream(&b, kind)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(text); errors.Join(err, w.Close()) != nil {
			t.Fatal("cannot compress")
		}
		return b.Bytes()
	}
	zipped := pack(compression.Gzip)
	wrongSum := slices.Clone(zipped)
	wrongSum[len(wrongSum)-6]++
	const mediaType = images.MediaTypeDockerSchema2LayerGzip
	ours, ok := compressedLayers(t.Context(), mediaType)
	if !ok {
		t.Fatal("gzip is left to containerd")
	}
	for name, blob := range map[string][]byte{
		"gzip": zipped, "two members": slices.Concat(zipped, zipped), "zstd": pack(compression.Zstd), "uncompressed": text, "empty": nil,
		"truncated": zipped[:len(zipped)/2], "only a header": zipped[:5], "wrong checksum": wrongSum,
	} {
		read := func(open diff.StreamProcessorInit) ([]byte, error) {
			r, err := open(t.Context(), diff.NewProcessorChain(mediaType, bytes.NewReader(blob)), nil)
			if err != nil {
				return nil, err
			}
			defer r.Close()
			return io.ReadAll(r)
		}
		want, wantErr := read(diff.GetProcessor)
		got, err := read(ours)
		if (err == nil) != (wantErr == nil) || err == nil && !bytes.Equal(got, want) {
			t.Errorf("%s: got %d bytes and %v, want %d and %v", name, len(got), err, len(want), wantErr)
		}
	}
}
