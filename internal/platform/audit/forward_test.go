package audit

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestForward sends each record once, across rotations, an outage and restarts.
func TestForward(t *testing.T) {
	dir := t.TempDir()
	next := uint64(1)
	// run adds records, and stops while the receiver blocks after the record upTo.
	run := func(add int, upTo uint64) {
		t.Helper()
		l, err := Open(Config{Dir: dir, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		l.w.limit = 2 << 10
		ctx, cancel := context.WithCancel(t.Context())
		reached := make(chan struct{})
		var group sync.WaitGroup
		group.Go(func() { _ = l.Run(ctx) })
		group.Go(func() {
			l.Forward(ctx, func(ctx context.Context, _ time.Time, text []byte) error {
				if next > upTo {
					<-ctx.Done()
					return ctx.Err()
				}
				var r Record
				if err := json.Unmarshal(text, &r); err != nil || r.Seq != next {
					t.Errorf("got %s, %v, want record %d", text, err, next)
				}
				next++
				if next > upTo {
					close(reached)
				}
				return nil
			})
		})
		for range add {
			l.Add(Record{Who: "alice", What: "POST /services/create", Outcome: Done})
		}
		select {
		case <-reached:
		case <-time.After(10 * time.Second):
			t.Errorf("record %d was not sent", upTo)
		}
		cancel()
		group.Wait()
	}
	run(30, 12)
	run(10, 40)
	run(1, 41)
	if report, err := Verify(dir, nil); err != nil || report.Files < 3 {
		t.Errorf("%+v, %v", report, err)
	}
}

// TestLongestLine keeps a record readable even if JSON escapes every byte that a caller controls.
func TestLongestLine(t *testing.T) {
	long := strings.Repeat("\x01", 1<<16)
	text, _, err := line(Record{Who: long, From: long, Object: long, Service: long, Change: long, Reason: long}.bounded())
	if err != nil || len(text) > maxLine {
		t.Errorf("%d bytes, %v", len(text), err)
	}
}
