package commandstream

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
)

func TestWindowBoundsUnreadInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := bytes.Repeat([]byte("0123456789"), 1<<20)
		window, queue := NewWindow(bytes.NewReader(sent)), NewQueue()
		stdin, command := io.Pipe()
		acks, client := io.Pipe()
		go func() { _ = Copy(map[byte]io.Writer{Consumed: window}, acks) }()
		go func() { _ = client.CloseWithError(queue.Deliver(t.Context(), command, client)) }()
		go func() {
			defer close(queue)
			if _, err := io.Copy(queue, window); err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		if len(queue) != windowFrames-1 { // one is being delivered
			t.Errorf("%d frames wait for a command that does not read", len(queue))
		}
		if got, err := io.ReadAll(stdin); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("the command has read %d of %d bytes: %v", len(got), len(sent), err)
		}
	})
}
