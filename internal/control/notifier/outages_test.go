package notifier_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
)

// loseNode records that a service has lost its last task with a node.
func (w *swarm) loseNode(t *testing.T, node, service string) {
	t.Helper()
	_, err := w.cfg.State.Update(t.Context(), func(tx *store.Tx) error {
		index := tx.Snapshot().Index() + 1
		e := &skepv1.Event{Time: timestamppb.Now(), Type: timeline.ServiceOutage, Node: node, Service: service, Text: node, Count: 1}
		return timeline.Append(tx, rand.Reader, []timeline.Entry{{Event: e, Index: index}}, index-1, "")
	})
	if err != nil {
		t.Fatal(err)
	}
}

// An outage that is over at once is announced once, and at most once an hour for a node. Each step has another leader.
func TestShortOutages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, textTarget("ops"), textTarget("blog", "blog"))
		w.lead(t, 5*time.Minute) // shop_web and blog_web are down
		w.hooks.take("/ops")
		w.hooks.take("/blog")
		for i, step := range []struct {
			node, service string
			announced     bool
			pause         time.Duration
		}{
			{"n1", "shop_db", true, 3 * time.Minute},
			{"n1", "shop_db", false, 25 * time.Minute}, // its event replaces the first one in the timeline
			{"n2", "shop_db", true, 25 * time.Minute},
			{"n1", "shop_db", false, 15 * time.Minute},
			{"n1", "shop_db", true, 5 * time.Minute}, // 68 minutes after the first
		} {
			w.loseNode(t, step.node, step.service)
			w.lead(t, step.pause)
			got := w.hooks.take("/ops")
			announced := len(got) == 1 && strings.Contains(got[0], "node "+step.node+" was lost") && strings.Contains(got[0], step.service)
			if announced != step.announced || !announced && len(got) > 0 {
				t.Errorf("outage %d: got %q, want a message: %t", i, got, step.announced)
			}
		}
		w.lead(t, 3*time.Hour)
		if got := append(w.hooks.take("/ops"), w.hooks.take("/blog")...); len(got) > 0 {
			t.Errorf("further messages: %q", got)
		}
	})
}
