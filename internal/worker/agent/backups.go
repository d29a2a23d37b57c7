package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/volumebackup"
)

// measurePlacesTimeout bounds the time for which a user waits for sizes.
const measurePlacesTimeout = time.Minute

// serveBackup serves the volume calls that use restic, and returns the last reply.
func (a *Agent) serveBackup(ctx context.Context, conn *volumecall.Conn, call *skepv1.VolumeCall) (_ *skepv1.VolumeReply, err error) {
	reply := new(skepv1.VolumeReply)
	engine, ok := a.cfg.Engine.(volumebackup.Engine)
	switch {
	case !ok:
		return nil, model.Errorf(model.Unimplemented, "its runtime cannot back up volumes")
	case call.GetAction() == skepv1.VolumeCall_CHECK && call.GetRepository() == nil:
		_, err := restic.Version(ctx)
		return reply, err
	}
	if call.GetAction() == skepv1.VolumeCall_BACKUP || call.GetAction() == skepv1.VolumeCall_TEST {
		// The call of an earlier leader may still be running its hooks, resuming containers or holding restic's locks.
		unlock, lockErr := a.lockBackup(ctx, call)
		if lockErr != nil {
			return nil, lockErr
		}
		defer unlock()
		defer func() {
			if volumecall.Transient(err) && ctx.Err() == nil { // such as a registry's; the leader would retry at once, and record nothing
				err = model.Errorf(model.Precondition, "%w", err)
			}
		}()
	}
	c := &volumebackup.Call{Engine: engine, Pauses: &a.pauses, Exec: a.worker.runCommand, DataRoot: a.cfg.Docker.DataRoot}
	if call.GetAction() == skepv1.VolumeCall_MEASURE_PLACES {
		ctx, cancel := context.WithTimeout(ctx, measurePlacesTimeout)
		defer cancel()
		reply.Places, err = c.Measure(ctx, call.GetBackup())
		return reply, err
	}
	switch call.GetAction() { //nolint:exhaustive // the others need a repository
	case skepv1.VolumeCall_DESCRIBE_DIRECTORIES:
		isTask := func(labels map[string]string) bool { return labels[labelTaskID] != "" }
		reply.Directories, err = c.DescribeDirectories(ctx, call.GetTransfer(), call.GetNames(), isTask)
		return reply, err
	case skepv1.VolumeCall_EMPTY, skepv1.VolumeCall_FINISH_DIRECTORIES:
		return reply, a.serveRestore(ctx, c, call)
	}
	defer func() {
		if err := c.Close(); err != nil {
			a.cfg.Log.Warn("temporary files of a backup not removed", slog.Any("error", err))
		}
	}()
	if err := c.Open(ctx, call.GetRepository()); err != nil {
		return nil, err
	}
	switch call.GetAction() {
	case skepv1.VolumeCall_CHECK:
		err = c.Check(ctx, call.GetCreate())
	case skepv1.VolumeCall_LIST:
		reply.Backups, err = c.List(ctx)
	case skepv1.VolumeCall_BACKUP:
		for _, v := range call.GetBackup().GetVolumes() { // its task may be older than the label
			if call.GetBackup().GetPauseLimitMillis() == 0 { // a label has asked for the backup
				err = errors.Join(err, a.cfg.Engine.GuardVolume(ctx, v.GetName(), call.GetBackup().GetSlot().GetService(), true))
			}
		}
		if err == nil {
			reply, err = c.Backup(ctx, call.GetBackup(), leaderHold{conn})
		}
	case skepv1.VolumeCall_RESTORE, skepv1.VolumeCall_RESTORE_DIRECTORIES:
		err = a.serveRestore(ctx, c, call)
	case skepv1.VolumeCall_MEASURE_BACKUP:
		reply, err = c.MeasureBackup(ctx, call.GetTransfer())
	case skepv1.VolumeCall_VERIFY_BACKUP:
		err = c.VerifyBackup(ctx, call.GetTransfer())
	case skepv1.VolumeCall_TEST:
		err = a.testBackup(ctx, c, call)
		if errors.Is(err, volumebackup.ErrNoRoom) && call.GetVerify() {
			reply.OnlyVerified, err = err.Error(), c.Verify(ctx, call.GetSnapshot())
		}
	case skepv1.VolumeCall_DUMP:
		err = c.Dump(ctx, call.GetSnapshot(), replyWriter{conn})
	default:
		err = model.Errorf(model.Unimplemented, "its version of Skep does not know the action %s", call.GetAction())
	}
	return reply, err
}

// leaderHold implements volumebackup.Holder by asking the leader.
type leaderHold struct{ conn *volumecall.Conn }

func (h leaderHold) Stop() error {
	if err := h.conn.Send(&skepv1.VolumeReply{Stop: true}); err != nil {
		return err
	}
	if err := h.conn.Receive(new(skepv1.VolumeCall)); err != nil {
		return fmt.Errorf("stop the tasks: %w", err)
	}
	return nil
}

func (h leaderHold) Resume() error { return h.conn.Send(&skepv1.VolumeReply{Resume: true}) }

// replyWriter sends what is written to it as replies with data.
type replyWriter struct{ conn *volumecall.Conn }

func (w replyWriter) Write(p []byte) (int, error) {
	if len(p) == 0 { // a reply without data is the last
		return 0, nil
	}
	return len(p), w.conn.Send(&skepv1.VolumeReply{Data: p})
}

// lockBackup waits until no other call uses the slot of a call or, for a backup, one of its volumes. The leader decides
// how many calls a node has.
func (a *Agent) lockBackup(ctx context.Context, call *skepv1.VolumeCall) (unlock func(), _ error) {
	keys := []string{"slot/" + strings.ToLower(volumes.SlotName(call.GetBackup().GetSlot()))}
	for _, v := range call.GetBackup().GetVolumes() {
		if call.GetAction() == skepv1.VolumeCall_BACKUP {
			keys = append(keys, "volume/"+v.GetName())
		}
	}
	return a.backupLocks.LockAll(ctx, keys)
}
