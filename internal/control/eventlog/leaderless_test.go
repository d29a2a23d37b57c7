package eventlog

import (
	"testing"
	"time"
)

func TestLeaderless(t *testing.T) {
	start := time.Unix(1e9, 0)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	for name, c := range map[string]struct {
		lost, regained, leads int
		want                  bool
	}{
		"a lost quorum":              {100, 176, 176, true},
		"an election":                {100, 103, 103, false},
		"another manager led before": {100, 176, 500, false},
	} {
		var l Leaderless
		l.observe(false, start)
		l.observe(true, at(60))
		if _, ok := l.take(at(60)); ok {
			t.Errorf("%s: the start of the manager is recorded", name)
		}
		l.observe(false, at(c.lost))
		l.observe(false, at(c.lost+2)) // a recovery restarts the manager role
		l.observe(true, at(c.regained))
		if from, ok := l.take(at(c.leads)); ok != c.want || ok && !from.Equal(at(c.lost)) {
			t.Errorf("%s: got %v, %t", name, from, ok)
		}
		if _, ok := l.take(at(c.leads)); ok {
			t.Errorf("%s: it is recorded twice", name)
		}
	}
}
