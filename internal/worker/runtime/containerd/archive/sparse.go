package archive

import (
	"bytes"
	"io"
	"os"
)

// holeBytes is the granularity of holes in sparse files; it is larger than file system blocks.
const holeBytes = 64 << 10

// writeSparse copies r to a new file and turns runs of zeros into holes. Archives store the holes of databases and
// disk images as zeros, which may exceed the free disk space.
func writeSparse(f *os.File, r io.Reader) error {
	buffer := make([]byte, holeBytes)
	hole := false // the data so far ends in a hole
	for {
		n, err := io.ReadFull(r, buffer)
		if n > 0 {
			var writeErr error
			hole = buffer[0] == 0 && bytes.Equal(buffer[:n-1], buffer[1:n]) // each byte equals the next
			if hole {
				_, writeErr = f.Seek(int64(n), io.SeekCurrent)
			} else {
				_, writeErr = f.Write(buffer[:n])
			}
			if writeErr != nil {
				return writeErr
			}
		}
		// Only ReadFull's own errors mean end of input. One wrapped by r means that r is truncated.
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			break
		}
		if err != nil {
			return err
		}
	}
	if !hole {
		return nil
	}
	size, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	return f.Truncate(size)
}
