package lifecycle

import (
	"testing"
	"time"
)

// Each character is one probe: + for a success or a ready task, - for a failure or an unready one.
func TestReadiness(t *testing.T) {
	for name, c := range map[string]struct{ probes, want string }{
		"single failures are ignored":       {"+-+-+-", "++++++"},
		"two failures, two successes":       {"+--+-++", "++----+"},
		"at most one return in ten seconds": {"--++--++++", "+--++---++"},
	} {
		r, now, got := Readiness{Ready: true}, time.Unix(1e9, 0), ""
		for _, probe := range c.probes {
			now = now.Add(ProbeEvery)
			r = r.Next(probe == '+', now)
			got += map[bool]string{true: "+", false: "-"}[r.Ready]
		}
		if got != c.want {
			t.Errorf("%s: %s gives %s, want %s", name, c.probes, got, c.want)
		}
	}
}
