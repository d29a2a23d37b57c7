package logflow

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPulse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var out strings.Builder
		p := NewPulse(&out)
		var gone atomic.Bool
		write := func(s string) error {
			if _, err := p.Write([]byte(s)); err != nil {
				t.Error(err)
			}
			if gone.Load() {
				return errors.New("gone")
			}
			return nil
		}
		ended := make(chan struct{})
		go func() { p.Beat(ctx, time.Second, func() error { return write(".") }); close(ended) }()
		time.Sleep(2100 * time.Millisecond)
		for range 3 {
			_ = write("x") // so nothing else needs to be said
			time.Sleep(700 * time.Millisecond)
		}
		time.Sleep(time.Second)
		p.mu.Lock()
		if got := out.String(); got != "..xxx." {
			t.Errorf("wrote %q", got)
		}
		p.mu.Unlock()
		gone.Store(true)
		<-ended // although ctx goes on
		cancel()
	})
}
