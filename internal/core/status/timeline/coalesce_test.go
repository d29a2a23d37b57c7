package timeline

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

// TestRepeatsEndWithUpdate checks that the failures of one release do not join those of the next.
func TestRepeatsEndWithUpdate(t *testing.T) {
	var events []*skepv1.Event
	for _, code := range []string{taskFailed, taskFailed, "service-updated", "service-updated", taskFailed, "service-updated"} {
		events = coalesce(events, []*skepv1.Event{{Type: code, Service: "web", Count: 1}})
	}
	got := ""
	for _, e := range events {
		got += fmt.Sprint(e.GetType(), " ", e.GetCount(), "; ")
	}
	if want := "task-failed 2; service-updated 2; task-failed 1; service-updated 1; "; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
