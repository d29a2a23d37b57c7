package copier

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// gather is how long state changes are batched before the next step.
	gather = time.Second
	// again is the delay before retrying a failed transfer to the same node.
	again = time.Minute
)

// keeper is the controller for one term of leadership. Run's goroutine owns all of it except the ended channel.
type keeper struct {
	c         *Copier
	revisions history.Images
	// since holds each image's current need and when it arose.
	since map[string]need
	// coming holds the transfers in progress; not holds the failed ones and when they may be retried.
	coming map[imagecopies.Transfer]bool
	not    map[imagecopies.Transfer]time.Time
	ended  chan ended
	group  sync.WaitGroup
}

type need struct {
	imagecopies.Need

	since time.Time
}

type ended struct {
	imagecopies.Transfer

	err error
}

// Run keeps enough copies for one term of leadership, until ctx ends.
func (c *Copier) Run(ctx context.Context) error {
	k := &keeper{
		c: c, since: map[string]need{}, coming: map[imagecopies.Transfer]bool{}, not: map[imagecopies.Transfer]time.Time{},
		ended: make(chan ended),
	}
	defer k.group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for cursor := c.cfg.State.Follow(); ; cursor.Drain() {
		var wake <-chan time.Time
		if next := k.step(ctx, cursor.Snapshot(), time.Now()); !next.IsZero() {
			wake = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
		case e := <-k.ended:
			k.note(ctx, e)
		case <-cursor.Changed():
			if backoff.Sleep(ctx, gather) != nil {
				return nil
			}
		}
	}
}

// step reconciles once and returns the time of the next step, or zero if none is due.
func (k *keeper) step(ctx context.Context, s *store.Snapshot, now time.Time) time.Time {
	v := imagecopies.Look(s, &k.revisions)
	was := k.since
	k.since = map[string]need{}
	for n := range v.Images {
		i := &v.Images[n]
		for t := range k.coming {
			if t.Digest == i.Digest {
				i.Coming++
			}
		}
		for t, until := range k.not {
			if t.Digest == i.Digest && now.Before(until) {
				i.Not = append(i.Not, t.NodeID)
			}
		}
		since := was[i.Digest]
		if since.since.IsZero() || since.Need != i.Need() {
			since = need{i.Need(), now}
		}
		k.since[i.Digest], i.Since = since, since.since
	}
	plan := imagecopies.Decide(v, now)
	for _, t := range plan.Copy {
		k.coming[t] = true
		k.group.Go(func() {
			err := k.c.bring(ctx, t)
			select {
			case k.ended <- ended{t, err}:
			case <-ctx.Done():
			}
		})
	}
	if len(plan.Forget) > 0 {
		if _, err := k.c.cfg.State.Update(ctx, func(tx *store.Tx) error {
			return imagecopies.Forget(tx, k.c.cfg.Random,
				plan.Forget)
		}); err != nil &&
			ctx.Err() == nil {
			k.c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot release unused images", slog.Any("error", err))
			plan.Wake = now.Add(again)
		}
	}
	for t, until := range k.not {
		switch {
		case !now.Before(until):
			delete(k.not, t)
		case plan.Wake.IsZero() || until.Before(plan.Wake):
			plan.Wake = until
		}
	}
	return plan.Wake
}

// note records the result of a transfer.
func (k *keeper) note(ctx context.Context, e ended) {
	delete(k.coming, e.Transfer)
	attrs := []slog.Attr{slog.String("image", e.Name), slog.String("digest", e.Digest), slog.String("node_id", e.NodeID)}
	if e.err != nil {
		k.not[e.Transfer] = time.Now().Add(again)
		k.c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot copy a local-only image to a second node", append(attrs, slog.Any("error", e.err))...)
		return
	}
	k.c.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "copied a local-only image to a second node", attrs...)
}

// bring makes a node fetch an image that none of its tasks uses, and records the new copy.
func (c *Copier) bring(ctx context.Context, t imagecopies.Transfer) error {
	g := grant{t.Digest, t.NodeID}
	c.mu.Lock()
	c.granted[g]++
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.granted[g]--
		if c.granted[g] == 0 {
			delete(c.granted, g)
		}
	}()
	had := false
	err := c.call(ctx, t.NodeID, &skepv1.ImageCall{Take: t.Name + "@" + t.Digest}, func(*skepv1.ImageFilePart) error {
		had = true
		return nil
	})
	if err == nil && !had {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return err
	}
	_, err = c.cfg.State.Update(ctx, func(tx *store.Tx) error { return imagecopies.Keep(tx, c.cfg.Random, t.Digest, t.Name, t.NodeID) })
	return err
}
