package notify_test

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
)

// Canaries stop waiting for a moment when one is added or replaced, and scaling changes the version of the spec.
func TestWaitingCanariesAreAnnouncedOnce(t *testing.T) {
	record, waiting := new(skepv1.NotifyRecord), "1 of 1 canaries ready, waiting for promotion"
	for i, state := range []string{"0 of 1 canaries ready", waiting, "1 of 2 canaries ready", waiting} {
		tx := store.Begin(store.Empty(), 1, time.Time{})
		if err := tx.Create(&api.Service{
			Id: "web", Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: "web"}}, SpecVersion: &api.Version{Index: uint64(i)},
			UpdateStatus: &api.UpdateStatus{State: api.UpdateStatus_UPDATING, Message: "canary in progress; " + state},
		}); err != nil {
			t.Fatal(err)
		}
		view := notify.View{Record: record, Findings: notify.Events(tx.Snapshot()), NewID: func() string { return "id" }}
		record = notify.Decide(view, time.Unix(1e9, 0)).Record
		if len(record.GetQueue()) != min(i, 1) {
			t.Fatalf("after %q, the messages are %v", state, record.GetQueue())
		}
	}
}
