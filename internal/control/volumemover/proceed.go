package volumemover

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/placement"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// The tasks stop after a round of less than smallRound bytes, or after maxRounds.
	smallRound = 64 << 20
	maxRounds  = 5
	// stopTimeout is how long containers may use the old copy beyond the grace period of the tasks.
	stopTimeout = time.Minute
)

// run is one attempt to take a transfer from its recorded step to the switch.
type run struct {
	*Mover

	t     *skepv1.VolumeTransfer
	links []link // by volume, once they are open
}

// proceed returns nil when the transfer has switched.
func (m *Mover) proceed(ctx context.Context, t *skepv1.VolumeTransfer) error {
	ctx, cancel := context.WithCancel(ctx)
	r := &run{Mover: m, t: proto.CloneOf(t)}
	defer r.disconnect()
	defer cancel()
	steps := map[skepv1.VolumeTransfer_Step]func(context.Context) error{
		skepv1.VolumeTransfer_COPYING: r.prepare, skepv1.VolumeTransfer_STOPPING: r.complete, skepv1.VolumeTransfer_INSTALLING: r.install,
	}
	for ; transfers.Proceeding(r.t); r.t.Step++ {
		r.say("")
		if err := steps[r.t.GetStep()](ctx); err != nil {
			return err
		}
		if err := r.awaitParts(ctx); err != nil {
			return err
		}
		if err := m.update(ctx, func(tx *store.Tx) error { return transfers.Advance(tx, m.cfg.Random, r.t) }); err != nil {
			return model.Wrap(model.Unavailable, err, "record the step") // it may have been written
		}
		r.reached(0)
	}
	return nil
}

func (r *run) say(text string) { r.note(r.t.GetId(), func(p *progress) { p.text = text }) }

// reached records that the transfer has made progress.
func (r *run) reached(bytes uint64) {
	r.note(r.t.GetId(), func(p *progress) { p.copied, p.stalled, p.lastError = p.copied+bytes, time.Time{}, "" })
}

// prepare makes the new copy, as far as that is possible while the tasks run.
func (r *run) prepare(ctx context.Context) error {
	if err := r.checkNodes(ctx, r.t, false); err != nil {
		return err
	}
	if err := r.pull(ctx); err != nil {
		return err
	}
	r.reached(0) // what follows may take long without a sign of progress
	if err := r.fill(ctx); err != nil {
		return err
	}
	waited := false
	for why := transfers.Obstacle(r.cfg.State.View(), r.t); why != ""; why = transfers.Obstacle(r.cfg.State.View(), r.t) {
		r.say(why)
		waited = true
		if backoff.Sleep(ctx, retryDelay) != nil {
			return ctx.Err()
		}
	}
	if waited && r.t.GetKind() == skepv1.VolumeTransfer_MOVE {
		if err := r.fill(ctx); err != nil {
			return err
		}
	}
	s := r.cfg.State.View()
	if _, err := transfers.Place(s, placement.Scheduler(s, s.Tasks()), r.t, nil); err != nil {
		return err
	}
	return r.checkNodes(ctx, r.t, false)
}

// pull has the target node fetch the images of the tasks. A restore or a revert needs only those of tasks that it
// stops: the data of a service that is down must not depend on an image that may be lost too.
func (r *run) pull(ctx context.Context) error {
	s := r.cfg.State.View()
	runs := func(task *api.Task) bool { return task.GetStatus().GetState() == api.TaskState_RUNNING }
	for _, task := range transfers.Arriving(s, r.t) {
		slot := &skepv1.Slot{Service: task.GetServiceAnnotations().GetName(), Slot: task.GetSlot()}
		stops := transfers.HasSource(r.t) && slices.ContainsFunc(volumes.Wanted(s, slot), runs)
		if !stops && r.t.GetKind() != skepv1.VolumeTransfer_MOVE {
			continue
		}
		r.say("fetching the image of service " + slot.GetService())
		if err := r.pullFor(ctx, s, r.t.GetToNodeId(), task); err != nil {
			return err
		}
	}
	return nil
}

// pullFor has a node fetch the images of a task.
func (m *Mover) pullFor(ctx context.Context, s *store.Snapshot, nodeID string, task *api.Task) error {
	encoded, err := proto.Marshal(logins.Given(s, task))
	if err == nil {
		_, err = m.call(ctx, nodeID, &skepv1.VolumeCall{Action: skepv1.VolumeCall_PULL, Task: encoded})
	}
	return err
}

func (r *run) fill(ctx context.Context) error {
	switch {
	case r.t.GetKind() == skepv1.VolumeTransfer_MOVE:
		return r.copyLive(ctx)
	case fromBackups(r.t):
		return r.restoreBeside(ctx)
	default:
		return nil
	}
}

// copyLive copies until little changes between rounds.
func (r *run) copyLive(ctx context.Context) error {
	r.say("waiting for other moves")
	tenant := ""
	if slots := r.t.GetSlots(); len(slots) > 0 {
		tenant = teams.Of(r.cfg.State.View()).Tenant(slots[0].GetService())
	}
	release, err := r.copies.Acquire(ctx, tenant)
	if err != nil {
		return err
	}
	defer release()
	for round := 1; ; round++ {
		r.say(fmt.Sprintf("copying while the tasks run, round %d", round))
		if bytes, err := r.round(ctx, r.t.GetRate()); err != nil || bytes < smallRound && round > 1 || round == maxRounds {
			return err
		}
	}
}

// complete locks the old copy once its containers have stopped, and copies the rest.
func (r *run) complete(ctx context.Context) error {
	if err := r.awaitDirectories(ctx); err != nil || !transfers.HasSource(r.t) {
		return err
	}
	limit := time.Duration(0)
	for _, slot := range r.t.GetSlots() {
		for _, task := range volumes.Tasks(r.cfg.State.View(), slot) {
			limit = max(limit, orch.Grace(task))
		}
	}
	r.say("waiting for the tasks to stop")
	for began := time.Now(); ; {
		reply, err := r.call(ctx, r.t.GetFromNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_LOCK, Transfer: r.t})
		if err != nil {
			return err
		}
		if reply.GetBusy() == "" {
			break
		}
		if time.Since(began) > limit+stopTimeout {
			return model.Errorf(model.Precondition, "node %s: %s", r.t.GetFrom(), reply.GetBusy())
		}
	}
	if r.t.GetKind() != skepv1.VolumeTransfer_MOVE {
		return nil
	}
	r.say("copying the last changes")
	_, err := r.round(ctx, 0)
	return err
}

func (r *run) install(ctx context.Context) error {
	r.disconnect()
	if err := r.restoreInPlace(ctx); err != nil {
		return err
	}
	if _, err := r.call(ctx, r.t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_INSTALL, Transfer: r.t}); err != nil {
		return err
	}
	return r.finishDirectories(ctx)
}

// startError returns why a task cannot be prepared after a transfer has switched, such as a missing image, or "".
func startError(s *store.Snapshot, t *skepv1.VolumeTransfer) string {
	for _, slot := range t.GetSlots() {
		for _, task := range volumes.Tasks(s, slot) {
			state, created := task.GetStatus().GetState(), task.GetMeta().GetCreatedAt().AsTime()
			failing := state == api.TaskState_PREPARING || state == api.TaskState_REJECTED && created.After(t.GetStartedAt().AsTime())
			if failing && task.GetNodeId() == t.GetToNodeId() && task.GetStatus().GetErr() != "" {
				return task.GetStatus().GetErr()
			}
		}
	}
	return ""
}
