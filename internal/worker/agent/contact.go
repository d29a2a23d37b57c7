package agent

import (
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// contact tracks whether the agent has a session, and why not.
type contact struct {
	mu   sync.Mutex
	lost time.Time // since when there is no session; zero during one
	err  error     // of the last attempt
	// nodeID is this node's. A refusal may instead name the manager that forwarded the call.
	nodeID string
	// removed is set once a manager has said so. Others may only be unreachable.
	removed bool
	// refusals counts the attempts that failed because another host had the node's session.
	refusals int
}

// cloneRefusals is how many refusals make a host a clone. The first may be due to the last heartbeat of its own
// previous process.
const cloneRefusals = 2

// isClone reports whether this host leaves its identity to another one until its daemon restarts.
func (c *contact) isClone() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refusals >= cloneRefusals
}

func (c *contact) established() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lost, c.err, c.removed, c.refusals = time.Time{}, nil, false, 0
}

// failed records the end of a session or of an attempt; err is nil before the first attempt.
func (c *contact) failed(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if wire.SaysRemoved(err) && strings.Contains(err.Error(), "node "+c.nodeID) {
		c.removed = true
	}
	if wire.SaysClone(err) {
		c.refusals++
	}
	c.err = err
	if c.lost.IsZero() {
		c.lost = time.Now()
	}
}

// SessionError returns why this node is not part of its swarm: it was removed, or has had no session with a manager
// for longer than a change of leader takes. Otherwise it returns nil.
func (a *Agent) SessionError() error {
	c := &a.contact
	c.mu.Lock()
	defer c.mu.Unlock()
	why := "no manager answers"
	if c.err != nil {
		why, _, _ = strings.Cut(status.Convert(c.err).Message(), "\n")
	}
	const rejoin = "run `skep nodes leave`, then join again"
	switch {
	case c.removed:
		return model.Errorf(model.Denied, "this node was removed from the swarm, so it stops its tasks: %s", rejoin)
	case c.refusals >= cloneRefusals:
		return model.Errorf(model.Denied, "another host has the identity of this node, as after cloning a disk, so this one runs no tasks: "+
			"run `skep down` here. If this host should be the node, run that on the other one, and restart this daemon")
	case c.lost.IsZero() || time.Since(c.lost) < health.Grace:
		return nil
	case strings.Contains(why, "node not found"):
		return model.Errorf(model.NotFound, "the managers do not know this node, as after a restore from an older backup: %s", rejoin)
	default:
		return model.Errorf(model.Unavailable, "this node has had no session with a manager for %s, so its tasks may be replaced elsewhere: "+
			"check the managers and their TCP port 2377; if all have new addresses, run `skep net find ADDRESS` here (last error: %s)",
			time.Since(c.lost).Round(time.Second), why)
	}
}
