// Package notifications manages the targets of notifications. It keeps no state, and never returns a URL or a signing
// key. Package control/notifier sends the messages.
package notifications

import (
	"context"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/notifier"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// testTimeout leaves time to return the error of a test before the caller gives up.
const testTimeout = 12 * time.Second

// Server implements skepv1.NotificationsServer.
type Server struct {
	skepv1.UnimplementedNotificationsServer

	state  txn.State
	random io.Reader
	sender notifier.Sender
}

// New returns a Server that takes IDs from random and sends tests with sender.
func New(all replica.State, random io.Reader, sender notifier.Sender) *Server {
	return &Server{state: txn.New(all), random: random, sender: sender}
}

func notFound(name string) error {
	return model.Errorf(model.NotFound, "notification target %s not found: `skep notify ls` lists them", name)
}

// AddTarget stores a new target.
func (o *Server) AddTarget(ctx context.Context, req *skepv1.AddTargetRequest) (*skepv1.AddTargetResponse, error) {
	t := proto.CloneOf(req.GetTarget())
	if err := notify.Check(t); err != nil {
		return nil, wire.ToStatus(err)
	}
	t.Stacks = slices.Compact(slices.Sorted(slices.Values(stackname.Keys(t.GetStacks()))))
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot()
		if notify.Records().Resource(s, t.GetName()) != nil {
			return model.Errorf(model.Exists, "notification target %s already exists: replace its URL or key with "+
				"`skep notify rotate %[1]s`, or remove it first (skep notify rm %[1]s)", t.GetName())
		}
		if t.Deployments == nil && t.GetUrl() != "" {
			t.Deployments = new(true)
		}
		past := slices.Concat(notify.Events(s), notify.Outages(s, tx.Now()), notify.MemoryKills(s, tx.Now()))
		if t.GetDeployments() {
			past = append(past, notify.Deployments(s, tx.Now())...)
		}
		return notify.Records().Put(tx, o.random, t.GetName(), notify.NewRecord(t, past))
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.AddTargetResponse), nil
}

// UpdateTarget changes whether a target gets the verdicts of deployments. Earlier ones are not announced.
func (o *Server) UpdateTarget(ctx context.Context, req *skepv1.UpdateTargetRequest) (*skepv1.UpdateTargetResponse, error) {
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot()
		r := notify.Records().Get(s, req.GetName())
		switch {
		case r == nil:
			return notFound(req.GetName())
		case r.GetTarget().GetUrl() == "":
			return model.Invalidf("notification target %s only receives heartbeats: add another one with a URL", req.GetName())
		case !r.GetTarget().GetDeployments():
			notify.StartDeployments(r, s, tx.Now())
		}
		r.Target.Deployments = new(req.GetDeployments())
		return notify.Records().Put(tx, o.random, req.GetName(), r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.UpdateTargetResponse), nil
}

// RotateTarget replaces the URLs or the key of a target, once new URLs have accepted a test. Its settings and its
// undelivered messages stay.
func (o *Server) RotateTarget(ctx context.Context, req *skepv1.RotateTargetRequest) (*skepv1.RotateTargetResponse, error) {
	if err := o.testRotation(ctx, req); err != nil {
		return nil, wire.ToStatus(err)
	}
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		r := notify.Records().Get(tx.Snapshot(), req.GetName())
		if r == nil {
			return notFound(req.GetName())
		}
		if err := notify.Rotate(r.GetTarget(), req); err != nil {
			return err
		}
		return notify.Records().Put(tx, o.random, req.GetName(), r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.RotateTargetResponse), nil
}

// testRotation tests the new URLs of a target. Its receiver cannot know a key before that has been generated.
func (o *Server) testRotation(ctx context.Context, req *skepv1.RotateTargetRequest) error {
	s, err := o.state.Read(ctx)
	if err != nil {
		return err
	}
	t := notify.Records().Get(s, req.GetName()).GetTarget()
	if t == nil {
		return notFound(req.GetName())
	}
	if err := notify.Rotate(t, req); err != nil {
		return err
	}
	t.Url, t.HeartbeatUrl = req.GetUrl(), req.GetHeartbeatUrl()
	return model.Wrap(model.Precondition, o.test(ctx, s, t), "nothing was changed")
}

// ListTargets describes the targets, by name.
func (o *Server) ListTargets(ctx context.Context, _ *skepv1.ListTargetsRequest) (*skepv1.ListTargetsResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListTargetsResponse)
	for _, r := range notify.Records().List(s, "") {
		t := r.GetTarget()
		resp.Targets = append(resp.Targets, &skepv1.TargetInfo{
			Name: t.GetName(), Format: t.GetFormat(), Stacks: t.GetStacks(), Heartbeat: t.GetHeartbeatUrl() != "",
			Queued: uint32(len(r.GetQueue())), Dropped: r.GetDropped(), Error: notify.Failure(r), Deployments: t.GetDeployments(),
		})
	}
	return resp, nil
}

// RemoveTarget deletes a target and its undelivered messages.
func (o *Server) RemoveTarget(ctx context.Context, req *skepv1.RemoveTargetRequest) (*skepv1.RemoveTargetResponse, error) {
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		r := notify.Records().Resource(tx.Snapshot(), req.GetName())
		if r == nil {
			return notFound(req.GetName())
		}
		return tx.Remove(model.Resources, r.GetId())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.RemoveTargetResponse), nil
}

// DismissNote ends the note about a swarm that has no target.
func (o *Server) DismissNote(ctx context.Context, _ *skepv1.DismissNoteRequest) (*skepv1.NotifySettings, error) {
	settings := &skepv1.NotifySettings{Dismissed: true}
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		return notify.Settings().Put(tx, o.random, settings)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return settings, nil
}

// TestTarget sends a test message and a heartbeat from the leader.
func (o *Server) TestTarget(ctx context.Context, req *skepv1.TestTargetRequest) (*skepv1.TestTargetResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	t := notify.Records().Get(s, req.GetName()).GetTarget()
	if t == nil {
		return nil, wire.ToStatus(notFound(req.GetName()))
	}
	if err := o.test(ctx, s, t); err != nil {
		return nil, wire.ToStatus(err)
	}
	err = o.state.Update(ctx, func(tx *store.Tx) error {
		r := notify.Records().Get(tx.Snapshot(), req.GetName())
		if r.GetRejection() == "" {
			return nil
		}
		r.Rejection, r.RejectedAt = "", nil
		return notify.Records().Put(tx, o.random, req.GetName(), r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.TestTargetResponse), nil
}

// test sends a message and a heartbeat to the URLs that a target has.
func (o *Server) test(ctx context.Context, s *store.Snapshot, t *skepv1.NotifyTarget) error {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	if t.GetUrl() != "" {
		item := &skepv1.NotificationItem{Status: notify.Event, Code: "test", Text: "this is a test of Skep's notifications"}
		if err := o.sender.Send(ctx, t, s.Cluster().GetId(), notifier.NewMessage(item, time.Now())); err != nil {
			return model.Wrap(model.Precondition, err, "send a message to notification target "+t.GetName())
		}
	}
	if t.GetHeartbeatUrl() == "" {
		return nil
	}
	return model.Wrap(model.Precondition, o.sender.Beat(ctx, t), "send a heartbeat to notification target "+t.GetName())
}
