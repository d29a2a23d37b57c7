package spool

import (
	"bytes"
	"crypto/rand"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestBulkOutputArrivesThroughALargerPipe(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	sent := make([]byte, 3*largePipe)
	_, _ = rand.Read(sent)
	if _, err := w.Write(sent[:smallBuffer]); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer w.Close()
		_, _ = w.Write(sent[smallBuffer:]) // what is missing is reported below
	}()
	q, release := New(t.Context())
	defer release()
	var got bytes.Buffer
	if n, err := Copy(q.Writer(&got), r); err != nil || q.Flush() != nil || !bytes.Equal(got.Bytes(), sent) {
		t.Errorf("copied %d of %d bytes, or other ones: %v", n, len(sent), err)
	}
	if size, err := unix.FcntlInt(r.Fd(), unix.F_GETPIPE_SZ, 0); size != largePipe {
		t.Errorf("the pipe holds %d bytes, want %d: %v", size, largePipe, err)
	}
}
