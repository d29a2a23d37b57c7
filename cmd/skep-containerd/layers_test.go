package main

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/containerd/containerd/v2/pkg/archive/compression"
)

// TestLayersAreReadAsContainerdDoes compares decompress with containerd's own.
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
	for name, blob := range map[string][]byte{
		"gzip": zipped, "two members": slices.Concat(zipped, zipped), "zstd": pack(compression.Zstd), "uncompressed": text, "empty": nil,
		"truncated": zipped[:len(zipped)/2], "only a header": zipped[:5], "wrong checksum": wrongSum,
	} {
		read := func(open func(io.Reader) (io.ReadCloser, error)) ([]byte, error) {
			r, err := open(bytes.NewReader(blob))
			if err != nil {
				return nil, err
			}
			defer r.Close()
			return io.ReadAll(r)
		}
		want, wantErr := read(func(r io.Reader) (io.ReadCloser, error) { return compression.DecompressStream(r) })
		got, err := read(decompress)
		if (err == nil) != (wantErr == nil) || err == nil && !bytes.Equal(got, want) {
			t.Errorf("%s: got %d bytes and %v, want %d and %v", name, len(got), err, len(want), wantErr)
		}
	}
}
