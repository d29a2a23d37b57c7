package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/store"
)

// raiseLevel gives the swarm a level, as its leader does when it believes that all know it.
func (s *testSwarm) raiseLevel(to feature.Level) {
	s.t.Helper()
	_, err := s.leader().Update(s.t.Context(), func(tx *store.Tx) error { return tx.RaiseLevel(rand.Reader, to, "9.1.0") })
	if err != nil {
		s.t.Fatal(err)
	}
}

// tooOld reports whether a member ended because it is too old.
func (n *testNode) tooOld() bool {
	select {
	case <-n.done:
		_, old := errors.AsType[*feature.TooOldError](n.err)
		return old
	default:
		return false
	}
}

// A member that was put back to an older version meets a level that it does not know: in the log, or in
// a snapshot, while it runs or when it starts. It stops, does not vote, keeps its log, and goes on
// after its upgrade.
func TestTooOldMemberStops(t *testing.T) {
	const knows, newer = 2, 3
	for name, trimmed := range map[string]bool{"log": false, "snapshot": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 1, func(t *testing.T, s *testSwarm) {
				s.change = func(c *Config) { c.Level = newer }
				s.nodes[0].stop()
				s.restart(s.nodes[0])
				s.add()
				s.add()
				s.write("before")
				old := s.followers()[0]
				if trimmed {
					old.stop()
				}
				running := !trimmed
				if running { // it meets the entry as it is written
					s.change = func(c *Config) { c.Level = knows }
					old.stop()
					old = s.restart(old)
					waitFor(t, "takes part", func() bool { return isReady(old) && old.View().Index() > 0 })
				}
				s.raiseLevel(newer)
				s.write(names("c", 40)...)
				if trimmed {
					s.change = func(c *Config) { c.Level = knows }
					old = s.restart(old)
				}
				waitFor(t, "the old one has stopped", old.tooOld)
				if !strings.Contains(old.err.Error(), "install Skep 9.1.0 or newer") {
					t.Errorf("it says: %v", old.err)
				}
				if old.View().Config("c039") != nil {
					t.Error("it has a state that it cannot know")
				}
				again := s.restart(old)
				waitFor(t, "it stops at once", again.tooOld)
				if isReady(again) {
					t.Error("it took part in raft")
				}
				s.write("without it")
				s.change = func(c *Config) { c.Level = newer }
				again = s.restart(again)
				s.mustHave(again, "before", "c000", "c039", "without it")
			})
		})
	}
}

// A manager of an older version may not join a swarm whose level it does not know.
func TestTooOldMemberMayNotJoin(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, s *testSwarm) {
		s.raiseLevel(feature.LevelNewest)
		s.change = func(c *Config) { c.Level = feature.LevelBase }
		n := s.start("old", t.TempDir(), "10.0.0.9:2377", s.leader().addr)
		<-n.done
		if n.err == nil || !strings.Contains(n.err.Error(), "node old cannot be a manager") || !strings.Contains(n.err.Error(), "9.1.0") {
			t.Errorf("it ended with %v", n.err)
		}
		if len(s.leader().Members()) != 2 {
			t.Error("it is a member")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.leader().Read(ctx); err != nil {
			t.Errorf("the others cannot go on: %v", err)
		}
	})
}
