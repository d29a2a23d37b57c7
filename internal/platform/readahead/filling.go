package readahead

import "io"

// Filling returns a reader that fills each buffer before it returns, and needs no goroutine. Without it, a request whose
// body is a tar archive sends a chunk for each header, content and padding.
func Filling(source io.Reader) io.Reader { return filling{source} }

type filling struct{ source io.Reader }

// Read does not use [io.ReadFull], which would make the end look like a truncated source.
func (r filling) Read(p []byte) (size int, err error) {
	for size < len(p) && err == nil {
		var n int
		n, err = r.source.Read(p[size:])
		size += n
	}
	return size, err
}
