package volumes

import (
	"context"
	"errors"
	"io"
	"os"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// ImportVolumeArchive makes a volume of a tar archive, as client.Client.ImportVolumeArchive describes.
func (s *Store) ImportVolumeArchive(ctx context.Context, req client.VolumeArchive, from io.Reader) error {
	if err := docker.ValidateVolumeName(req.Volume); err != nil {
		return err
	}
	unlock, err := s.transferring.Lock(ctx, importsDir+"/"+req.Volume)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.checkReplaceable(req.Volume, req.Replace); err != nil {
		return err
	}
	s.imports.end(s.importData(req.Volume))
	dir := s.importDir(req.Volume)
	defer func() { _ = os.RemoveAll(dir) }() // or else it expires
	if err := errors.Join(os.RemoveAll(dir), s.makeHidden(dir)); err != nil {
		return err
	}
	if err := unpackImport(ctx, req.Volume, dir, from); err != nil {
		return err
	}
	return s.installImport(req.Volume, req.Labels, req.Replace)
}

// unpackImport fills an empty directory from a complete archive, and syncs it.
func unpackImport(ctx context.Context, volume, dir string, from io.Reader) error {
	files := &archive.FS{Name: volume, Only: dir}
	if err := files.CopyTo(ctx, "/", unendingReader{from}, archive.Options{}); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, from); err != nil { // the sender may still abort
		return model.Wrap(model.Invalid, err, "read archive")
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(entries) != 1 || entries[0].Name() != client.VolumeArchiveRoot || !entries[0].IsDir() {
		return model.Errorf(model.Invalid, "the archive of volume %s must contain only the directory %s", volume, client.VolumeArchiveRoot)
	}
	return syncFileSystem(dir)
}

// unendingReader reports the end of its input as an error. Package tar stops at the marker that ends an archive, but
// also accepts a stream that was cut between two files.
type unendingReader struct{ io.Reader }

func (r unendingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
