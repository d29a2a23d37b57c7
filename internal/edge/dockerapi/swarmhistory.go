package dockerapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"
)

// maxHistory is how many of the swarm's events a manager remembers for `since`; older ones
// are forgotten. Docker's engine keeps as many.
const maxHistory = 256

// rememberSoon is how often a node checks whether it was promoted; events before it notices are
// not recorded. Init, join and unlock on this node start recording immediately.
const rememberSoon = time.Second

// swarmHistory holds the swarm's last events, for streams that ask for what has happened.
type swarmHistory struct {
	mu     sync.Mutex
	source follower
	list   []events.Message
}

// Run remembers the swarm's events while this node is a manager, until ctx ends.
func (a *API) Run(ctx context.Context) error {
	look := time.NewTicker(rememberSoon)
	defer look.Stop()
	a.history.attach(a.follow)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-a.history.changed():
			a.history.catchUp()
		case <-look.C:
			a.history.attach(a.follow)
		}
	}
}

// attach starts following this node's state if it is available and not yet followed, and
// stops following when it is unavailable.
func (h *swarmHistory) attach(follow func() follower) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if now := follow(); !now.live() || !h.source.live() {
		h.remember()
		h.source = now
	}
}

// restart follows the state that this node has from now on.
func (h *swarmHistory) restart(follow func() follower) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.remember()
	h.source = follow()
}

func (h *swarmHistory) changed() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.source.changed()
}

func (h *swarmHistory) catchUp() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.remember()
}

// remember appends the source's pending events. Callers hold mu.
func (h *swarmHistory) remember() {
	if !h.source.live() {
		return
	}
	h.list = append(h.list, h.source.take(time.Now())...)
	h.list = slices.Clone(h.list[max(0, len(h.list)-maxHistory):])
}

// since returns the remembered events from a time on.
func (h *swarmHistory) since(t time.Time) []events.Message {
	h.catchUp()
	h.mu.Lock()
	defer h.mu.Unlock()
	var list []events.Message
	for _, m := range h.list {
		if m.TimeNano >= t.UnixNano() {
			list = append(list, m)
		}
	}
	return list
}

// sameEvent reports whether events from two followers describe the same change. An object is
// removed only once, but each follower timestamps the removal itself.
func sameEvent(a, b events.Message) bool {
	return a.Type == b.Type && a.Action == b.Action && a.Actor.ID == b.Actor.ID &&
		(a.TimeNano == b.TimeNano || a.Action == events.ActionRemove)
}
