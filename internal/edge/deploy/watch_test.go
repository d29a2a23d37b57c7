package deploy

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// TestWaitEndsForChoice: a wait lasted until its timeout, although only a user could end it.
func TestWaitEndsForChoice(t *testing.T) {
	const choice = "choose with `skep volume assign web.1 NODE`"
	for _, g := range []goal{verdict, replicas, started, completed} {
		w, now := newWatch("s1", g), time.Now()
		observe := func(text string) error {
			now = now.Add(choiceDelay)
			return w.observe(&skepv1.RolloutProgress{ServiceName: "web", Wanted: 1, NeedsChoice: text}, now)
		}
		for _, text := range []string{choice, "", choice} {
			if err := observe(text); err != nil {
				t.Fatalf("goal %d: a passing doubt ends the wait: %v", g, err)
			}
		}
		if err := observe(choice); err == nil || !strings.Contains(err.Error(), choice) {
			t.Errorf("goal %d: got %v", g, err)
		}
	}
}
