package servicecmd

import (
	"archive/tar"
	"errors"
	"io"
	"os"
	"path/filepath"

	archive "github.com/moby/go-archive"
)

// unpackComplete unpacks a downloaded archive to a local path. Each file is first received into a temporary file, so that
// an interrupted download leaves no partial file and replaces none.
func unpackComplete(content io.Reader, source archive.CopyInfo, to string) error {
	dir := to
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		dir = filepath.Dir(filepath.Clean(to))
	}
	spool, err := os.CreateTemp(dir, ".skep-")
	if err != nil {
		return err
	}
	_ = os.Remove(spool.Name()) // at once, where the system allows it
	complete, pipe := io.Pipe()
	go func() { // ends when either side is closed
		err := passComplete(tar.NewWriter(pipe), tar.NewReader(content), spool)
		_ = spool.Close() // its content is no longer needed
		_ = os.Remove(spool.Name())
		pipe.CloseWithError(err)
	}()
	defer complete.Close() //nolint:errcheck // only read
	if err := archive.CopyTo(complete, source, to); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, complete)
	return err
}

// passComplete copies the entries of an archive, each once spool has all of its content.
func passComplete(to *tar.Writer, from *tar.Reader, spool *os.File) error {
	for {
		h, err := from.Next()
		if errors.Is(err, io.EOF) {
			return to.Close()
		}
		if err != nil {
			return err
		}
		size, err := io.Copy(io.NewOffsetWriter(spool, 0), from)
		if err != nil {
			return err
		}
		if err := to.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.Copy(to, io.NewSectionReader(spool, 0, size)); err != nil {
			return err
		}
	}
}
