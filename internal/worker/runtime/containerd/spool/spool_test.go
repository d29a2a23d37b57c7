package spool

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, release := New(t.Context())
		defer release()
		client, to := io.Pipe()
		sent := bytes.Repeat([]byte("0123456789"), 100_000)
		drained := make(chan error, 1)
		go func() {
			_, err := io.Copy(q.Writer(to), struct{ io.Reader }{bytes.NewReader(sent)}) // in small writes
			drained <- err
		}()
		synctest.Wait()
		if len(drained) > 0 {
			t.Fatal("a client that does not read must slow the process down")
		}
		q.Exited()
		if err := <-drained; err != nil {
			t.Fatal(err)
		}
		go func() { to.CloseWithError(q.Flush()) }()
		time.Sleep(time.Hour)
		if got, err := io.ReadAll(client); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("received %d of %d bytes: %v", len(got), len(sent), err)
		}
	})
}

func TestUndeliveredOutputIsAnError(t *testing.T) {
	for _, want := range []error{context.Canceled, io.ErrClosedPipe} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			q, release := New(ctx)
			defer release()
			client, to := io.Pipe()
			defer client.Close()
			w := q.Writer(to)
			if _, err := w.Write([]byte("unread")); err != nil {
				t.Fatal(err)
			}
			if errors.Is(want, context.Canceled) {
				cancel()
			} else {
				client.Close()
			}
			if err := q.Flush(); !errors.Is(err, want) {
				t.Errorf("Flush: %v, want %v", err, want)
			}
			if _, err := w.Write([]byte("more")); !errors.Is(err, want) {
				t.Errorf("Write: %v, want %v", err, want)
			}
		})
	}
}
