//go:build linux

package layertar

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
)

const (
	// blockSize is the unit of a tar archive, and bufferSize that in which files are written.
	blockSize, bufferSize = 512, 256 << 10
	// maxKept bounds the headers of one entry. Each may have 1 MiB, and an archive may repeat them without end.
	maxKept = 8 << 20
)

// filter reads an archive, creates its plain new files, and yields the bytes of all other entries as an archive. It
// advances only when those bytes are read, so an entry that its reader unpacks is complete before the next is begun.
type filter struct {
	raw     recorder
	entries *tar.Reader
	files   *plainFiles
	buffer  []byte
	// passing is set while the content of an entry is yielded.
	passing bool
}

// recorder counts the bytes of a reader, and keeps them while it is on.
type recorder struct {
	ctx    context.Context //nolint:containedctx // Read has no parameter for it
	source io.Reader
	offset int64
	on     bool
	kept   bytes.Buffer
}

func (r *recorder) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	if r.kept.Len() > maxKept {
		return 0, tar.ErrHeader
	}
	n, err := r.source.Read(p)
	r.offset += int64(n)
	if r.on {
		r.kept.Write(p[:n])
	}
	return n, err
}

// padding returns the number of bytes up to the next block.
func (r *recorder) padding() int { return int(-r.offset & (blockSize - 1)) }

func newFilter(ctx context.Context, dir string, archive io.Reader) (*filter, error) {
	files, err := openPlainFiles(dir)
	if err != nil {
		return nil, err
	}
	f := &filter{raw: recorder{ctx: ctx, source: archive}, files: files, buffer: make([]byte, bufferSize)}
	f.entries = tar.NewReader(&f.raw)
	return f, nil
}

func (f *filter) close() { f.files.close() }

// Read implements [io.Reader].
func (f *filter) Read(p []byte) (int, error) {
	for f.raw.kept.Len() == 0 {
		advance := f.nextEntry
		if f.passing {
			advance = f.passContent
		}
		if err := advance(); err != nil {
			return 0, err
		}
	}
	return f.raw.kept.Read(p)
}

// nextEntry creates the next entry, or keeps its header.
func (f *filter) nextEntry() error {
	padding := f.raw.padding()
	f.raw.on = true
	h, err := f.entries.Next()
	if err != nil {
		f.raw.kept.Reset()
		return err
	}
	f.raw.kept.Next(padding) // of the previous entry
	fd, ok := f.files.create(h)
	if !ok {
		f.files.forgetDir() // the entry may replace it
		f.passing = true
		return nil
	}
	f.raw.on = false
	f.raw.kept.Reset()
	return fill(fd, h, f.entries, f.buffer)
}

// passContent keeps the next part of the current entry's content.
func (f *filter) passContent() error {
	_, err := f.entries.Read(f.buffer)
	if errors.Is(err, io.EOF) {
		f.raw.kept.Write(make([]byte, f.raw.padding()))
		f.passing = false
		return nil
	}
	return cmp.Or(err, f.raw.ctx.Err()) // the holes of a sparse file need no read
}
