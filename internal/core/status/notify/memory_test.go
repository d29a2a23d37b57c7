package notify_test

import (
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

func TestMemoryKillsAreAnnouncedHourly(t *testing.T) {
	record := new(skepv1.NotifyRecord)
	for _, c := range []struct {
		minute            int
		service           string
		ofNode, announced bool
	}{
		{0, "web", false, true},
		{1, "web", false, false},
		{2, "db", false, true},
		{3, "web", true, false},
		{59, "web", false, false},
		{61, "web", false, true},
		{62, "web", true, false},
	} {
		now := time.Unix(1e9, 0).Add(time.Duration(c.minute) * time.Minute)
		tx := store.Begin(store.Empty(), 1, now)
		kill := timeline.Entry{Index: 1000, Event: &skepv1.Event{
			Type: "task-failed", Service: c.service, Count: 1, Time: timestamppb.New(now), Text: lifecycle.OutOfMemory(1<<20, c.ofNode),
			Shortage: &skepv1.MemoryShortage{Limit: 1 << 20, OfNode: c.ofNode},
		}}
		if err := errors.Join(timeline.Append(tx, rand.Reader, []timeline.Entry{kill}, 1, "n1")); err != nil {
			t.Fatal(err)
		}
		record.Queue = nil
		view := notify.View{Record: record, Findings: notify.MemoryKills(tx.Snapshot(), now), Clock: now, NewID: func() string { return "id" }}
		record = notify.Decide(view, now).Record
		if len(record.GetQueue()) > 0 != c.announced {
			t.Errorf("for the kill of %s in minute %d, the messages are %v", c.service, c.minute, record.GetQueue())
		}
	}
}
