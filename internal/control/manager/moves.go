package manager

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rebalance"
)

// moveInterval is the least time between two decisions about moves, each of which looks at all tasks.
const moveInterval = 2 * time.Second

// mover is the controller that requests moves for rebalancing, affinity and git jobs. It decides nothing while no
// service has a label for them, and no job is misplaced.
type mover struct {
	labeled map[string]bool // service IDs
	// began is when the controller started, and available when nodes have begun to take tasks since.
	began     time.Time
	available map[string]time.Time
	next      time.Time // of the next decision; zero for none
}

// runMoves runs the controller.
func (m *Manager) runMoves(ctx context.Context) error {
	cursor := m.state.Follow()
	c := &mover{available: map[string]time.Time{}}
	c.restart(cursor.Snapshot())
	for {
		var alarm <-chan time.Time
		if !c.next.IsZero() {
			alarm = time.After(time.Until(c.next))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-alarm:
		case <-cursor.Changed():
		}
		events, reset := cursor.Drain()
		if reset {
			c.restart(cursor.Snapshot())
		}
		for _, e := range events {
			c.note(e)
		}
		if slices.ContainsFunc(events, concernsGitJobs) {
			c.noteGitJobs(cursor.Snapshot())
		}
		now := time.Now()
		if c.next.IsZero() || c.next.After(now) {
			continue
		}
		plan := rebalance.Decide(preview.Moves(cursor.Snapshot(), m.clock()),
			func(id string) time.Time { return cmp.Or(c.available[id], c.began) }, now)
		m.metrics.deciding.WithLabelValues("moves").Observe(time.Since(now).Seconds())
		c.next = plan.Wake
		b := new(batch)
		for _, change := range plan.Changes {
			b.add(unit{changes: []model.Change{change}})
		}
		// The change that makes a request stale also causes another decision.
		if _, err := m.propose(ctx, b); err != nil {
			return fmt.Errorf("request moves: %w", err)
		}
	}
}

func (c *mover) restart(s *store.Snapshot) {
	c.labeled, c.began = map[string]bool{}, time.Now()
	clear(c.available)
	for service := range s.Services() {
		if rebalance.Automatic(service) {
			c.labeled[service.GetId()], c.next = true, c.began.Add(moveInterval)
		}
	}
	c.noteGitJobs(s)
}

// concernsGitJobs reports whether an event may misplace a git job, or give it another node.
func concernsGitJobs(e model.Event) bool {
	t, _ := e.New.(*api.Task)
	return e.Table == model.Nodes || t.GetSpec().GetContainer().GetImage() == model.GitImage || teams.Concerns(e)
}

func (c *mover) noteGitJobs(s *store.Snapshot) {
	if len(teams.MisplacedGitJobs(s)) > 0 {
		c.next = model.Earlier(c.next, time.Now().Add(moveInterval))
	}
}

func (c *mover) note(e model.Event) {
	relevant := len(c.labeled) > 0
	switch e.Table {
	case model.Services:
		delete(c.labeled, e.ID())
		if service, _ := e.New.(*api.Service); rebalance.Automatic(service) {
			c.labeled[e.ID()], relevant = true, true
		}
	case model.Nodes:
		old, _ := e.Old.(*api.Node)
		if updated, _ := e.New.(*api.Node); !model.TakesTasks(updated) {
			delete(c.available, e.ID())
		} else if !model.TakesTasks(old) {
			c.available[e.ID()] = time.Now()
		}
	case model.Tasks:
	default:
		return
	}
	if relevant {
		c.next = model.Earlier(c.next, time.Now().Add(moveInterval))
	}
}
