package images

import (
	"context"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/content"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// blobFiles is a content store that reads blobs from containerd's files, which never change. Reading them through its
// API costs several times the CPU time. Everything else goes through the API.
type blobFiles struct {
	content.Store

	dir string // as containerd reports it; empty if it does not
}

// blobs returns the content store for reading large blobs.
func (s *Store) blobs(ctx context.Context) blobFiles {
	b := blobFiles{Store: s.cfg.Client.ContentStore()}
	found, err := s.cfg.Client.IntrospectionService().Plugins(ctx, "type==io.containerd.content.v1")
	if err == nil && len(found.GetPlugins()) == 1 {
		b.dir = found.GetPlugins()[0].GetExports()["root"]
	}
	return b
}

// ReaderAt implements content.Provider. containerd decides whether the blob exists, and what its size is.
func (b blobFiles) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	remote, err := b.Store.ReaderAt(ctx, d)
	if err != nil || b.dir == "" || d.Digest.Validate() != nil {
		return remote, err
	}
	f, err := os.Open(filepath.Join(b.dir, "blobs", d.Digest.Algorithm().String(), d.Digest.Encoded()))
	if err != nil {
		return remote, nil // containerd may have another mount namespace
	}
	defer func() { _ = remote.Close() }() // only read from
	return blobFile{f, remote.Size()}, nil
}

type blobFile struct {
	*os.File

	size int64
}

// Size implements content.ReaderAt.
func (f blobFile) Size() int64 { return f.size }
