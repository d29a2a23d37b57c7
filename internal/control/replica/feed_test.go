package replica

import (
	"runtime"
	"sync"
	"testing"
	"weak"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestSlowFollowersKeepNoStates uses a slow follower. It gets every change later, and keeps no state in
// memory but its own: each has its own part of the tables, and a busy leader makes hundreds in a minute.
func TestSlowFollowersKeepNoStates(t *testing.T) {
	f := newFeed(store.Empty())
	slow, first := f.follow(), f.view()
	var old []weak.Pointer[store.Snapshot]
	for range 10 {
		s := store.Empty()
		old = append(old, weak.Make(s))
		f.publish(s, []model.Event{{Kind: model.Create, Table: model.Nodes, New: new(api.Node)}}, false)
	}
	runtime.GC()
	for i, p := range old[:len(old)-1] {
		if p.Value() != nil {
			t.Errorf("state %d is still in memory", i)
		}
	}
	if slow.Snapshot() != first {
		t.Error("the follower lost its state")
	}
	if events, reset := slow.Drain(); len(events) != 10 || reset || slow.Snapshot() != f.view() {
		t.Errorf("%d events, %v", len(events), reset)
	}
}

// Followers share the events of a commit, but not the capacity behind them.
func TestFollowersAppendToTheirOwnEvents(t *testing.T) {
	f := newFeed(store.Empty())
	one, other := f.follow(), f.follow()
	f.publish(store.Empty(), append(make([]model.Event, 0, 2), model.Event{Table: model.Nodes}), false)
	ones, _ := one.Drain()
	others, _ := other.Drain()
	ones, others = append(ones, model.Event{Table: model.Tasks}), append(others, model.Event{Table: model.Services})
	if len(ones) != 2 || ones[0].Table != model.Nodes || ones[1].Table != model.Tasks || others[1].Table != model.Services {
		t.Errorf("one follower has %v, the other %v", ones, others)
	}
}

// TestFollowersAndPublisher has many read while states are published.
func TestFollowersAndPublisher(t *testing.T) {
	const states = 20_000
	f := newFeed(store.Empty())
	var group sync.WaitGroup
	for range 4 {
		c := f.follow()
		group.Go(func() {
			for seen := 0; seen < states; {
				events, _, err := c.Next(t.Context())
				seen += len(events)
				if err != nil || c.Snapshot() == nil || f.view() == nil {
					t.Errorf("after %d changes: %v", seen, err)
					return
				}
			}
		})
	}
	for range states {
		f.publish(store.Empty(), make([]model.Event, 1), false)
	}
	group.Wait()
}
