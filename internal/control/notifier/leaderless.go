package notifier

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
)

const noLeaderCode = "no-leader"

// Outage is what a manager has announced about a time without a leader. Nothing can be stored during it.
type Outage struct {
	// announced is set from the message about the outage until the one about its end.
	announced bool
	// since is when the manager lost or, if announced, regained a leader; zero if it has not.
	since time.Time
	// pending holds the undelivered messages, by target. It has at most one about an outage and one about its end.
	pending map[string][]*skepv1.Notification
}

// swarmTargets returns the targets that get messages about the swarm as a whole.
func swarmTargets(s *store.Snapshot) []*skepv1.NotifyTarget {
	var list []*skepv1.NotifyTarget
	for _, r := range notify.Records().List(s, "") {
		if t := r.GetTarget(); t.GetUrl() != "" && len(t.GetStacks()) == 0 {
			list = append(list, t)
		}
	}
	return list
}

// WatchLeader announces that this manager has had no leader for a minute, and that it has had one again for a minute.
// It returns when ctx ends. After a recovery of the quorum, the next call continues with the same o.
func (n *Notifier) WatchLeader(ctx context.Context, o *Outage) {
	for hadTargets := false; ctx.Err() == nil; {
		cursor := n.cfg.State.Follow()
		targets := swarmTargets(cursor.Snapshot())
		if len(targets) > 0 {
			hadTargets = true
			n.checkLeader(ctx, o, targets)
			select {
			case <-ctx.Done():
			case <-time.After(interval):
			}
			continue
		}
		if hadTargets { // at the start, the state may not be loaded yet
			*o = Outage{}
		}
		for {
			events, reset, err := cursor.Next(ctx)
			if err != nil || reset || slices.ContainsFunc(events, notify.Records().Concerns) {
				break
			}
		}
	}
}

func (n *Notifier) checkLeader(ctx context.Context, o *Outage, targets []*skepv1.NotifyTarget) {
	switch {
	case n.cfg.HasLeader() != o.announced:
		o.since = time.Time{}
	case o.since.IsZero():
		o.since = time.Now()
	case time.Since(o.since) >= notify.Delay:
		name := model.NodeName(n.cfg.State.View().Node(n.cfg.NodeID))
		item := &skepv1.NotificationItem{
			Status: notify.Resolved, Code: noLeaderCode, Text: "manager " + name + " has a leader again",
			Keys: []string{noLeaderCode + "/" + name},
		}
		if !o.announced {
			item.Status, item.Severity, item.Command = notify.Problem, "down", "skep status"
			item.Text = "manager " + name + " has had no leader for a minute: it is cut off, or the swarm has lost its quorum. " +
				"Bring managers back, or see `skep recover`"
			o.pending = map[string][]*skepv1.Notification{}
		}
		o.announced, o.since = !o.announced, time.Time{}
		for _, t := range targets {
			o.pending[t.GetName()] = append(o.pending[t.GetName()], NewMessage(item, n.cfg.Clock()))
		}
	}
	for _, t := range targets {
		for name := t.GetName(); len(o.pending[name]) > 0; o.pending[name] = o.pending[name][1:] {
			if err := n.send(ctx, t, o.pending[name][0]); err != nil && !rejected(err) {
				break
			}
		}
	}
}
