package logflow

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPulse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var out strings.Builder
		p := NewPulse(&out)
		var failed error
		write := func(s string) error {
			if _, err := p.Write([]byte(s)); err != nil {
				t.Error(err)
			}
			return failed
		}
		ended := make(chan struct{})
		go func() { p.Beat(ctx, time.Second, func() error { return write(".") }); close(ended) }()
		time.Sleep(2100 * time.Millisecond)
		for range 3 {
			_ = write("x") // so nothing else needs to be said
			time.Sleep(700 * time.Millisecond)
		}
		time.Sleep(time.Second)
		if got := out.String(); got != "..xxx." {
			t.Errorf("wrote %q", got)
		}
		failed = errors.New("gone")
		<-ended // although ctx goes on
		cancel()
	})
}
