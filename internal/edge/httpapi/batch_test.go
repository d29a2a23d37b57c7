package httpapi

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// writes sends each write to a channel.
type writes chan string

func (w writes) Write(p []byte) (int, error) {
	w <- string(p)
	return len(p), nil
}

func TestBatchJoinsWritesAndSendsThemSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := make(writes, 3)
		b := NewBatch(sent)
		for range 2 {
			begin := time.Now()
			for _, text := range []string{"a", "b"} {
				if _, err := io.WriteString(b, text); err != nil {
					t.Fatal(err)
				}
			}
			if got := <-sent; got != "ab" || time.Since(begin) != batchDelay {
				t.Errorf("got %q after %v, want ab after %v", got, time.Since(begin), batchDelay)
			}
		}
		if _, err := io.WriteString(b, "last"); err != nil || b.Flush() != nil || len(sent) != 1 {
			t.Errorf("Flush did not send the last write: %v", err)
		}
	})
}
