package readahead

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestFilling(t *testing.T) {
	for _, end := range []error{io.EOF, io.ErrUnexpectedEOF} {
		r := Filling(io.MultiReader(iotest.OneByteReader(strings.NewReader("abcdef")), iotest.ErrReader(end)))
		chunk := make([]byte, 4)
		if n, err := r.Read(chunk); n != 4 || err != nil {
			t.Errorf("the first chunk has %d bytes: %v", n, err)
		}
		if n, err := r.Read(chunk); n != 2 || !errors.Is(err, end) {
			t.Errorf("the last chunk has %d bytes and the error %v, want %v", n, err, end)
		}
	}
}
