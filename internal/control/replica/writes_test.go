package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// TestSlowDisks: managers whose disks take half a second for each write keep their leader.
func TestSlowDisks(t *testing.T) {
	slow.Skip(t)
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		s.slow(500 * time.Millisecond)
		leader := s.leader()
		term := leader.status.Load().term
		var writers sync.WaitGroup
		for w := range 4 {
			writers.Go(func() {
				for i := range 60 {
					mustCreate(t, leader, fmt.Sprintf("%d-%d", w, i))
				}
			})
		}
		writers.Wait()
		if now := leader.status.Load(); now.term != term || !now.leading {
			t.Errorf("term %d became %d", term, now.term)
		}
	})
}

// slow has every disk take a time for each write.
func (s *testSwarm) slow(pause time.Duration) {
	s.change = func(c *Config) { c.slowDisk = func() { time.Sleep(pause) } }
	for _, n := range slices.Clone(s.nodes) {
		n.stop()
		s.restart(n)
	}
}

// TestDiskHangs: a leader whose disk does not respond transfers leadership.
func TestDiskHangs(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		old := s.leader()
		hang, hangs := make(chan struct{}), make(chan struct{})
		if err := old.call(t.Context(), func(m *member) {
			m.r.cfg.slowDisk = func() { <-hang }
			close(hangs)
		}); err != nil {
			t.Fatal(err)
		}
		<-hangs
		start := time.Now()
		go func() {
			_, _ = old.Update(t.Context(), func(tx *store.Tx) error { return createConfig(tx, "lost", "") })
		}()
		waitFor(t, "another one leads", func() bool { return s.leader() != old })
		mustCreate(t, s.leader(), "next")
		if d := time.Since(start); d > 4*time.Second {
			t.Errorf("the next write took %v", d)
		}
		close(hang)
		s.mustHave(old, "next")
	})
}

// TestVoteStateCannotBeWritten: a manager that cannot note its vote takes part all the same, and tries again after a
// while.
func TestVoteStateCannotBeWritten(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		n, old := s.followers()[0], s.leader()
		obstacle := filepath.Join(n.dir, voteStateFile)
		if err := errors.Join(os.Remove(obstacle), os.MkdirAll(filepath.Join(obstacle, "x"), 0o700)); err != nil {
			t.Fatal(err)
		}
		old.stop()
		s.write("next")
		s.mustHave(n, "next")
		s.restart(old)
	})
}
