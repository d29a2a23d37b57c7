package verdict

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// TestWaitEndsForChoice: a wait lasted until its timeout, although only a user could end it.
func TestWaitEndsForChoice(t *testing.T) {
	const choice = "choose with `skep volume assign web.1 NODE`"
	for _, g := range []Goal{Success, Replicas, Started, Completed} {
		w, now := Watch{Subject: Subject{Goal: g}}, time.Now()
		observe := func(text string) Verdict {
			now = now.Add(choiceDelay)
			w = Judge(w, &skepv1.RolloutProgress{ServiceName: "web", Wanted: 1, NeedsChoice: text}, time.Time{}, now)
			return w.Verdict
		}
		for _, text := range []string{choice, "", choice} {
			if v := observe(text); v.IsMissed() {
				t.Fatalf("goal %d: a passing doubt ends the wait: %v", g, v)
			}
		}
		if v := observe(choice); !v.IsMissed() || !strings.Contains(v.Reason(), choice) {
			t.Errorf("goal %d: got %v", g, v)
		}
	}
}
