// Package deployprogress passes the progress of rollouts from the leader's deployer to the clients that follow a
// deployment. It changes too often for the raft log, so it is only in memory. A new leader observes it again.
package deployprogress

import (
	"slices"
	"sync"
)

// Board holds the progress of deployments, by ID. The zero value is ready to use, and a nil Board holds nothing. It is
// safe for concurrent use.
type Board struct {
	mu      sync.Mutex
	lines   map[string][]string
	changed chan struct{}
}

// Set replaces the lines of a deployment. Without lines, it forgets the deployment.
func (b *Board) Set(id string, lines []string) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.Equal(b.lines[id], lines) {
		return
	}
	if b.lines == nil {
		b.lines = map[string][]string{}
	}
	b.lines[id] = lines
	if len(lines) == 0 {
		delete(b.lines, id)
	}
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// Get returns the lines of a deployment, which must not be modified, and a channel that the next change closes.
func (b *Board) Get(id string) (lines []string, changed <-chan struct{}) {
	if b == nil {
		return nil, nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	return b.lines[id], b.changed
}
