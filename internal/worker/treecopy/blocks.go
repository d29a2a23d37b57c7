package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// readBlocks calls take with each block of a regular file that is not a hole, in order, from the number first. buf has
// the size of a block, and holds its data during the call. extents are pairs of an offset and a length.
func (f *file) readBlocks(ctx context.Context, first uint64, buf []byte, take func(b block, extents []uint32) error) error {
	if f.Stat.Size == 0 {
		return nil
	}
	in, err := f.Open()
	if err != nil {
		return fmt.Errorf("open %q: %w", f.Path, err)
	}
	defer func() { _ = in.Close() }() // only read from

	start, end := int64(0), int64(first)*volumecall.BlockSize // the next range of data
	advance := func() (err error) {
		start, err = in.Seek(end, unix.SEEK_DATA)
		if err == nil {
			end, err = in.Seek(start, unix.SEEK_HOLE)
		}
		if errors.Is(err, unix.ENXIO) {
			start, err = f.Stat.Size, nil
		}
		return err
	}
	for err = advance(); err == nil && start < f.Stat.Size; {
		base := start - start%volumecall.BlockSize
		data := buf[:min(volumecall.BlockSize, f.Stat.Size-base)]
		n, readErr := in.ReadAt(data, base)
		if readErr != nil && !errors.Is(readErr, io.EOF) {
			return fmt.Errorf("read %q: %w", f.Path, readErr)
		}
		clear(data[n:])
		var extents []uint32
		for limit, covered := base+int64(len(data)), base; ; {
			clear(data[covered-base : min(max(start, covered), limit)-base]) // a writer may have filled a hole since the seek
			if err != nil || start >= limit {
				break
			}
			covered = min(end, limit)
			extents = append(extents, uint32(start-base), uint32(covered-start))
			start = covered
			if start == end {
				err = advance()
			}
		}
		if err == nil {
			err = errors.Join(ctx.Err(), take(block{uint64(base / volumecall.BlockSize), hash(data)}, extents))
		}
	}
	return err
}

func hash(data []byte) [16]byte { return xxh3.Hash128(data).Bytes() }

// parts returns the slices of a block's buffer that valid extents cover.
func parts(buf []byte, extents []uint32) [][]byte {
	list := make([][]byte, 0, len(extents)/2)
	for ; len(extents) > 0; extents = extents[2:] {
		list = append(list, buf[extents[0]:][:extents[1]])
	}
	return list
}
