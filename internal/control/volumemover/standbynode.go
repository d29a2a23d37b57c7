package volumemover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/docker/go-units"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// This file chooses the node of a standby, and keeps it ready for a failover.

// describeSource returns the transfer that the calls of the rounds are based on.
func (r *replication) describeSource(ctx context.Context) (*skepv1.VolumeTransfer, error) {
	t, b := proto.CloneOf(r.group.Failover), r.group.Current
	t.Id, t.ToNodeId, t.To, t.Standby = b.GetId(), b.GetNodeId(), b.GetNode(), &skepv1.StandbyLocator{Id: b.GetId()}
	if err := cmp.Or(r.group.Refusal, transfers.CheckNode(r.cfg.State.View().Node(t.GetFromNodeId()))); err != nil {
		return nil, err
	}
	source, err := r.call(ctx, t.GetFromNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE, Names: transfers.Names(t)})
	if err != nil {
		return nil, err
	}
	return t, cmp.Or(checkSource(t, source.GetVolumes()), r.fillIn(t, source.GetVolumes()))
}

// checkCurrent returns why a failover to the standby's node would be refused, or else the result of check.
func (r *replication) checkCurrent(ctx context.Context, t *skepv1.VolumeTransfer, check targetCheck) error {
	s := r.cfg.State.View()
	to := s.Node(t.GetToNodeId())
	if to == nil || to.GetId() == t.GetFromNodeId() {
		return errNoStandbyNode
	}
	if err := cmp.Or(transfers.CheckNode(to), gather(s, t)); err != nil {
		return err
	}
	return chooseTarget(ctx, s, t, nil, check)
}

var errNoStandbyNode = &model.Error{Kind: model.NotFound, Text: "the standby needs another node"}

// checkStandbyNode fails if the volumes could not take their names on the target node.
func (r *replication) checkStandbyNode(ctx context.Context, t *skepv1.VolumeTransfer) error {
	if err := transfers.CheckNode(r.cfg.State.View().Node(t.GetToNodeId())); err != nil {
		return model.Errorf(model.Denied, "%w", err) // so that chooseTarget tries the next
	}
	_, err := r.describeTarget(ctx, t)
	return err
}

// checkStandbyRoom is checkStandbyNode, and also checks the space. It notes which directory is not sealed.
func (r *replication) checkStandbyRoom(ctx context.Context, t *skepv1.VolumeTransfer) error {
	if err := r.checkStandbyNode(ctx, t); err != nil {
		return err
	}
	reply, err := r.call(ctx, t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE_STANDBY, Transfer: t})
	if err != nil {
		return err
	}
	if need := uint64(len(r.directories)) * t.GetBytes(); need > reply.GetFreeBytes() {
		return model.Errorf(model.Exhausted, "node %s has room for %s, and a standby needs %s, twice the size of the volumes: "+
			"free some space, add a node, or %s", t.GetTo(), units.HumanSizeWithPrecision(float64(reply.GetFreeBytes()), 3),
			units.HumanSizeWithPrecision(float64(need), 3), volumespec.ReplicationAdvice)
	}
	r.next = 1 - min(reply.GetSeal().GetDirectory(), 1)
	return nil
}

// relocate replaces a standby whose node is unsuitable for a cause. It waits for an unreachable node for as long as a
// copy takes to become stale.
func (r *replication) relocate(ctx context.Context, t *skepv1.VolumeTransfer, cause error) error {
	s := r.cfg.State.View()
	if volumecall.Transient(cause) {
		r.unreachableSince = cmp.Or(r.unreachableSince, time.Now())
		if time.Since(r.unreachableSince) < r.group.StaleAfter() {
			return cause
		}
	}
	avoid := []string{t.GetToNodeId()}
	t.ToNodeId, t.To = "", ""
	switch err := chooseTarget(ctx, s, t, avoid, r.checkStandbyRoom); {
	case err == nil:
		return r.update(ctx, func(tx *store.Tx) error {
			if b := transfers.ReloadStandby(tx.Snapshot(), r.group.Current); b == nil || b.GetState() != skepv1.Standby_CURRENT {
				return nil
			}
			return standby.Replace(tx, r.cfg.Random, r.group, s.Node(t.GetToNodeId()))
		})
	case errors.Is(cause, errNoStandbyNode):
		return fmt.Errorf("it needs a second node that can run the service: %w", err)
	default:
		return fmt.Errorf("no other node is suitable, and %w", cause)
	}
}

// keepImages has the standby's node fetch the images of the services whenever those change, until ctx ends. The lost node
// may be the only other one that has them. It reads only the fields of r that never change, and owns t.
func (r *replication) keepImages(ctx context.Context, t *skepv1.VolumeTransfer) {
	pulled := map[string]uint64{} // the versions of the services, by ID
	for failures := 0; ; {
		failure := r.pullChanged(ctx, t, pulled)
		failures++
		if failure == "" {
			failures = 0
		}
		if ctx.Err() == nil {
			_ = r.record(ctx, func(b *skepv1.Standby) { b.ImageError = failure }) // the next pass repeats it
		}
		if backoff.Sleep(ctx, backoff.Policy{First: min(r.group.Interval, time.Minute), Max: maxPullDelay}.Delay(max(failures, 1))) != nil {
			return
		}
	}
}

// maxPullDelay is the longest delay before a failed pull is repeated.
const maxPullDelay = 5 * time.Minute

// pullChanged is one pass of keepImages. It returns why an image is missing, or "".
func (r *replication) pullChanged(ctx context.Context, t *skepv1.VolumeTransfer, pulled map[string]uint64) (failure string) {
	s := r.cfg.State.View()
	_ = transfers.Gather(s, t) // it adds new services, and the rounds report its error
	for _, task := range transfers.Arriving(s, t) {
		version := s.Service(task.GetServiceId()).GetMeta().GetVersion().GetIndex()
		if pulled[task.GetServiceId()] == version {
			continue
		}
		if err := r.pullFor(ctx, s, t.GetToNodeId(), task); err != nil {
			failure = err.Error()
		} else {
			pulled[task.GetServiceId()] = version
		}
	}
	return failure
}
