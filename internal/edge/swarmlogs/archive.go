package swarmlogs

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file extends a search to the logs of removed tasks, which any node may have.

// namedNodes bounds the nodes that a notice names.
const namedNodes = 5

// archivingNodes returns the IDs of the nodes besides known that can be asked for archived logs.
func (r *reading) archivingNodes(s *store.Snapshot, known []string) (ids []string) {
	var down []string
	for n := range s.Nodes() {
		switch {
		case slices.Contains(known, n.GetId()) || !feature.Supported(n.GetDescription()):
		case n.GetStatus().GetState() == api.NodeStatus_READY:
			ids = append(ids, n.GetId())
		default:
			down = append(down, model.NodeName(n))
		}
	}
	slices.Sort(down)
	r.gaps.mu.Lock()
	defer r.gaps.mu.Unlock()
	r.gaps.down = down
	return ids
}

// gaps collects what a search could not cover.
type gaps struct {
	mu sync.Mutex
	// deletedUntil is the latest time up to which a node has deleted logs.
	deletedUntil time.Time
	// down are the names of the nodes that were not asked.
	down []string
}

func (g *gaps) addDeleted(until time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if until.After(g.deletedUntil) {
		g.deletedUntil = until
	}
}

// report emits a notice for each kind of gap.
func (g *gaps) report(emit func(Part) error) error {
	g.mu.Lock()
	until, down := g.deletedUntil, g.down
	g.mu.Unlock()
	if !until.IsZero() {
		text := "the logs are complete from " + until.UTC().Format(time.RFC3339) + ": earlier lines may have been deleted"
		if err := emit(Part{Notice: text}); err != nil {
			return err
		}
	}
	if len(down) == 0 {
		return nil
	}
	if len(down) > namedNodes {
		down = append(down[:namedNodes:namedNodes], "and others")
	}
	return emit(Part{Notice: "the logs of removed tasks were not searched on nodes that are down: " + strings.Join(down, ", ")})
}
