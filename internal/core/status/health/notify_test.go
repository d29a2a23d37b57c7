package health_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestMissingNotificationsAreANote(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for name, end := range map[string]func(*store.Tx) error{
		"dismissed": func(tx *store.Tx) error {
			return notify.Settings().Put(tx, random, &skepv1.NotifySettings{Dismissed: true})
		},
		"heartbeat": func(tx *store.Tx) error {
			return notify.Records().Put(tx, random, "alive", &skepv1.NotifyRecord{Target: &skepv1.NotifyTarget{HeartbeatUrl: "https://a.test"}})
		},
	} {
		w := newWorld(t, nil)
		w.add(0, 1, "n1", running, running)
		isNotedAfter := func(write func(*store.Tx) error) bool {
			tx := store.Begin(w.state, w.state.Index()+1, at(2))
			if err := write(tx); err != nil {
				t.Fatal(err)
			}
			w.state = tx.Commit(w.state.Index() + 1)
			return strings.Contains(fmt.Sprint(w.want(60, health.Healthy).GetNotes()), "`skep notify dismiss`")
		}
		if !isNotedAfter(func(*store.Tx) error { return nil }) || isNotedAfter(end) {
			t.Errorf("%s: the note is missing before, or stays", name)
		}
	}
}
