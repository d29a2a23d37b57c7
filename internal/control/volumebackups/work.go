package volumebackups

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

func (c *Controller) enroll(ctx context.Context, slot backups.Slot) error {
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		slot.Status = slot.Series().Status(tx.Snapshot()) // a user's request may have changed it
		status := slot.Enrolled(c.cfg.Clock())
		noteStack(tx.Snapshot(), status)
		return backups.Put(tx, c.cfg.Random, status)
	})
	return err
}

// edit changes the status of a series, if it has one.
func (c *Controller) edit(tx *store.Tx, series backups.Series, change func(*skepv1.BackupStatus)) error {
	status := series.Status(tx.Snapshot())
	if status == nil {
		return nil
	}
	change(status)
	return backups.Put(tx, c.cfg.Random, status)
}

// work makes a backup or a test, and records its result unless it was interrupted. beingTested is the ID of the backup
// that a test reads meanwhile, or "".
func (c *Controller) work(ctx context.Context, slot backups.Slot, work backups.Work, beingTested string) error {
	result := &skepv1.BackupResult{StartedAt: timestamppb.New(c.cfg.Clock())}
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		return c.edit(tx, slot.Series(), func(status *skepv1.BackupStatus) {
			if work == backups.Backup {
				status.RunningSince = result.GetStartedAt()
			} else {
				status.TestingSince = result.GetStartedAt()
			}
		})
	})
	if err != nil {
		return err
	}
	var isRepaired bool
	if work == backups.Backup {
		isRepaired, err = c.makeBackup(ctx, slot, beingTested, result)
	} else {
		err = c.test(ctx, slot, result)
	}
	if ctx.Err() != nil || volumecall.Transient(err) {
		return cmp.Or(err, ctx.Err())
	}
	log := c.cfg.Log.With(slog.String("slot", volumes.SlotName(slot.Record)), slog.String("work", work.Noun()))
	result.EndedAt = timestamppb.New(c.cfg.Clock())
	if err != nil {
		result.Error = "node " + slot.Record.GetCurrent().GetHostname() + ": " + err.Error()
		result.Output = reason.OfError(err).Output
	}
	if result.GetError() != "" {
		log.Warn("backup or restore test failed", slog.String("reason", reason.WithoutOutput(result.GetError(), result.GetOutput())))
	} else {
		log.Info("backup or restore test succeeded", slog.String("snapshot", result.GetSnapshot()))
	}
	isTest := work == backups.Test
	mayBeDamaged := isTest && err != nil && model.KindOf(err) == model.Internal
	_, err = c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		if !isTest && slot.Config.Mode == backups.Stop {
			if err := backups.Resume(tx, c.cfg.Random, slot.Record); err != nil {
				return err
			}
		}
		return c.edit(tx, slot.Series(), func(status *skepv1.BackupStatus) {
			if sameLocation(status, slot.Status) && attempts(status, isTest) == attempts(slot.Status, isTest) {
				status.Suspect = status.GetSuspect() && !isRepaired || mayBeDamaged
				if !isTest {
					noteStackBackup(status, slot.Status, result)
				}
				backups.Finish(status, slot.Status, work, result)
			}
		})
	})
	return err
}

// makeBackup fills in the result of a backup, and reports whether the node has repaired the repository.
func (c *Controller) makeBackup(ctx context.Context, slot backups.Slot, beingTested string, result *skepv1.BackupResult) (bool, error) {
	reply, err := c.backUp(ctx, slot, beingTested)
	if err != nil {
		return false, err
	}
	if failure := reply.GetPauseFailure(); failure != "" {
		result.Error, result.Final = failure, true
		return reply.GetRepaired(), nil
	}
	if err := cmp.Or(c.judge(ctx, slot, reply, result), c.noteWrites(ctx, slot.Target, reply.GetSecondWriter())); err != nil {
		return reply.GetRepaired(), err
	}
	if slot.HasLabels { // a recovery takes the newest backup of each place, whichever series has it
		c.markPredecessors(ctx, slot.Record)
	}
	return reply.GetRepaired(), nil
}

// attempts counts the backups, or the tests, that have a result. If it changes during one, a user has canceled that.
func attempts(status *skepv1.BackupStatus, tests bool) uint64 {
	if tests {
		return status.GetLastTest().GetNumber()
	}
	return status.GetLast().GetNumber()
}

// order returns the call for a backup or a test.
func order(s *store.Snapshot, slot backups.Slot, action skepv1.VolumeCall_Action) (*skepv1.VolumeCall, error) {
	repo, err := repository(s, slot.Target, slot.Series().Path())
	err = cmp.Or(transfers.CheckNode(s.Node(slot.Record.GetCurrent().GetNodeId())), err)
	if err != nil {
		return nil, err
	}
	owner := backups.OwnerOf(s)
	o := &skepv1.BackupOrder{
		Slot: volumes.SlotOf(slot.Record), Labels: maps.Clone(slot.Labels), All: !slot.HasLabels, Name: slot.Name(),
		Volumes: orderedVolumes(slot), Places: slot.Places, PauseLimitMillis: uint64(slot.PauseLimit.Milliseconds()),
		AcceptSize: slot.Status.GetAcceptSize(), Tested: slot.Status.GetGoodTest().GetSnapshot(),
		Swarm: owner.Name, Ancestors: owner.Ancestors, Last: slot.Status.GetGood().GetSnapshot(), Repair: slot.Status.GetSuspect(),
		PrimarySlot: volumes.Primary(s, slot.Record.GetService()), ReportOutput: true, Unguarded: slot.Unguarded,
	}
	hasNoContainer := len(slot.Volumes) > 0 && volumes.ScaledDown(s, slot.Record)
	if slot.Config.Mode == backups.Dump && hasNoContainer { // its files are consistent
		delete(o.GetLabels(), volumespec.BackupDumpLabel)
		delete(o.GetLabels(), backups.ModeLabel)
	}
	return &skepv1.VolumeCall{Action: action, Repository: repo, Backup: o}, nil
}

func orderedVolumes(slot backups.Slot) (list []*skepv1.TransferredVolume) {
	for _, v := range slot.Volumes {
		list = append(list, &skepv1.TransferredVolume{Name: v.GetName(), OldId: v.GetId()})
	}
	return list
}

// backUp has the node make a backup, and returns its last reply, which has the backup unless every place was left out or
// the pause has failed.
func (c *Controller) backUp(ctx context.Context, slot backups.Slot, beingTested string) (*skepv1.VolumeReply, error) {
	call, err := order(c.cfg.State.View(), slot, skepv1.VolumeCall_BACKUP)
	if err != nil {
		return nil, err
	}
	call.Backup.Kept = c.beforeDeployments(slot.Service)
	if beingTested != "" {
		call.Backup.Kept, call.Backup.BeingRead, call.Backup.Repair = append(call.Backup.Kept, beingTested), true, false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := c.cfg.Dial.Open(ctx, slot.Record.GetCurrent().GetNodeId(), call)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // the last reply has been read
	for {
		reply := new(skepv1.VolumeReply)
		switch err = conn.ReceiveReply(reply); {
		case err != nil:
		case reply.GetStop() && slot.Config.Mode == backups.Stop:
			_, err = c.cfg.State.Update(ctx, func(tx *store.Tx) error { return backups.Hold(tx, c.cfg.Random, slot.Record) })
			if err == nil {
				err = conn.Send(new(skepv1.VolumeCall))
			}
		case reply.GetResume():
			_, err = c.cfg.State.Update(ctx, func(tx *store.Tx) error { return backups.Resume(tx, c.cfg.Random, slot.Record) })
		case len(reply.GetBackups()) == 1, len(reply.GetBackups()) == 0 && len(reply.GetPlaces()) > 0, reply.GetPauseFailure() != "":
			return reply, nil
		default:
			err = model.Errorf(model.Internal, "unexpected reply")
		}
		if err != nil {
			return nil, err
		}
	}
}

// beforeDeployments returns the IDs of the backups that were made before deployments of a service's stack, and still stay.
func (c *Controller) beforeDeployments(service *api.Service) []string {
	return deployments.KeptSnapshots(c.cfg.State.View(), stackname.FromLabel(service.GetSpec().GetAnnotations()), c.cfg.Clock())
}

// judge fills in the result of a backup that was stored. It is not good if it lacks a volume.
func (c *Controller) judge(ctx context.Context, slot backups.Slot, reply *skepv1.VolumeReply, result *skepv1.BackupResult) error {
	result.Places = backups.Notable(slot, reply.GetPlaces())
	if lost := slot.Lost(result.GetPlaces()); lost != "" {
		result.Error = "the backup is incomplete: " + lost
	}
	if len(reply.GetBackups()) == 0 {
		return nil
	}
	made := reply.GetBackups()[0]
	if reply.GetLastMissing() {
		if err := c.checkWithout(ctx, slot, made.GetSnapshot()); err != nil {
			return err
		}
	}
	result.Snapshot, result.Bytes, result.Warning = made.GetSnapshot(), made.GetBytes(), reply.GetWarning()
	result.Dump, result.PausedMillis = backups.IsDump(made), reply.GetPausedMillis()
	for _, name := range slot.Names() { // a node's list is not bounded
		switch {
		case !backups.Contains(made, name):
		case backups.IsDirectory(name):
			result.Directories = append(result.Directories, name)
		default:
			result.Volumes = append(result.Volumes, name)
		}
	}
	for _, gap := range backups.Gaps(c.cfg.State.View(), slot.Service.GetSpec()) {
		if slot.HasLabels && gap.Slot.GetSlot() == slot.Record.GetSlot() {
			result.Error = fmt.Sprintf("backup %.8s is incomplete: %s", made.GetSnapshot(), gap)
		}
	}
	return nil
}

// test has the node restore the last good backup. A test whose command cannot run has not passed.
func (c *Controller) test(ctx context.Context, slot backups.Slot, result *skepv1.BackupResult) error {
	s, good := c.cfg.State.View(), slot.Status.GetGood()
	call, err := order(s, slot, skepv1.VolumeCall_TEST)
	if err != nil {
		return err
	}
	call.Snapshot, result.Snapshot, result.Bytes = good.GetSnapshot(), good.GetSnapshot(), good.GetBytes()
	call.Bytes = good.GetBytes()
	skip := slot.Untestable()
	if skip != "" {
		delete(call.GetBackup().GetLabels(), volumespec.BackupTestLabel)
	} else if slot.Config.Test != nil {
		call.Task, err = proto.Marshal(containeropt.Hardened(signatures.Given(s, logins.Given(s, slot.Task))))
		if err != nil {
			return fmt.Errorf("encode a task: %w", err)
		}
	}
	reply, err := c.callTest(ctx, s, slot.NodeID(), call)
	result.OnlyVerified = reply.GetOnlyVerified() != ""
	switch noRoom := fmt.Sprintf("%.200s: free some space; `skep disk` shows what uses it", reply.GetOnlyVerified()); {
	case err != nil:
		result.Final = call.GetTask() != nil && model.KindOf(err) == model.Precondition
	case result.GetOnlyVerified() && slot.Config.Test != nil:
		result.Skipped, result.Error = true, "the backup was read and verified, but the test command did not run, because "+noRoom
	case result.GetOnlyVerified():
		result.Warning = "the test has only read and verified the backup, without unpacking it, because " + noRoom
	case skip != "":
		result.Skipped, result.Error = true, "the backup restores, but the test command did not run, because "+skip
	}
	return err
}

// callTest sends a test to a node. One that lacks room prunes if auto-prune is on, and may then only read the backup.
func (c *Controller) callTest(ctx context.Context, s *store.Snapshot, nodeID string, call *skepv1.VolumeCall) (*skepv1.VolumeReply, error) {
	prunes, _ := imagecopies.AutoPrune(s)
	call.Verify = !prunes
	reply, err := c.cfg.Dial.Call(ctx, nodeID, call)
	if !prunes || model.KindOf(err) != model.Exhausted {
		return reply, err
	}
	_, _ = c.cfg.Dial.Call(ctx, nodeID, &skepv1.VolumeCall{Action: skepv1.VolumeCall_PRUNE}) // the test reports a lack of room
	call.Verify = true
	return c.cfg.Dial.Call(ctx, nodeID, call)
}
