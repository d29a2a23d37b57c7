package readahead

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"testing"
	"testing/iotest"
	"testing/synctest"
)

func TestBytesAndErrorOfTheSource(t *testing.T) {
	for _, size := range []int{0, 1, blockSize, 2*blocks*blockSize + 1} {
		for _, failure := range []error{nil, io.ErrUnexpectedEOF} {
			want := make([]byte, size)
			_, _ = rand.Read(want)
			source := iotest.HalfReader(bytes.NewReader(want))
			if failure != nil {
				source = io.MultiReader(source, iotest.ErrReader(failure))
			}
			r := New(source)
			got, err := io.ReadAll(r)
			if !bytes.Equal(got, want) || !errors.Is(err, failure) {
				t.Errorf("got %d bytes and %v, want %d and %v", len(got), err, size, failure)
			}
			if _, err := r.Read(make([]byte, 1)); err == nil || r.Close() != nil {
				t.Error("the end does not last")
			}
		}
	}
}

func TestEndlessSourceIsReadOnlyAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // fails if a goroutine is left
		source := &io.LimitedReader{R: rand.Reader, N: 1 << 40}
		r := New(source)
		synctest.Wait()
		if err := r.Close(); err != nil || 1<<40-source.N != blocks*blockSize {
			t.Errorf("read %d bytes ahead: %v", 1<<40-source.N, err)
		}
	})
}
