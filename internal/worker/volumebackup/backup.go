package volumebackup

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// Holder stops and restarts the tasks of a backup with the mode stop. Stop returns before they have ended.
type Holder interface {
	Stop() error
	Resume() error
}

// backup is one backup in progress.
type backup struct {
	*Call

	order  *skepv1.BackupOrder
	config backups.Config
	holder Holder
	// volumesDir has the volumes, and directories are the other places that are stored.
	volumesDir  string
	directories []*place
	source      restic.Source
	tags        []string
	// snapshot, size and files describe the last pass.
	snapshot    string
	size, files uint64
	// parentCheckpoint is that of the first pass's parent; zero if it has none.
	parentCheckpoint treecopy.Checkpoint
	// fresh is set if no earlier snapshot may be a parent.
	fresh bool
	// heir is set if the snapshots without backups.SwarmTag belong to this swarm.
	heir bool
	// paused is the longest pause so far.
	paused time.Duration
}

// Backup makes a backup and deletes those that have expired. The reply has the new backup, unless every place is left out,
// or the pause has failed.
func (c *Call) Backup(ctx context.Context, order *skepv1.BackupOrder, holder Holder) (*skepv1.VolumeReply, error) {
	config, err := backups.ParseConfig(order.GetLabels())
	if err != nil {
		return nil, err
	}
	b := &backup{Call: c, order: order, config: config, holder: holder, tags: []string{backups.ModeTag + "=" + string(config.Mode)}}
	reports, err := b.selectPlaces(ctx)
	if err != nil {
		return nil, err
	}
	if len(reports) > 0 && len(order.GetVolumes())+len(b.directories) == 0 {
		return &skepv1.VolumeReply{Places: reports}, nil
	}
	if err := b.findVolumes(ctx); err != nil {
		return nil, err
	}
	earlier, err := c.repo.Prepare(ctx)
	if err != nil {
		return nil, err
	}
	b.claim(earlier)
	if order.GetRepair() {
		b.fresh, err = c.repo.Repair(ctx)
		if err != nil {
			return nil, err
		}
	}
	earlier = b.dropIncomplete(ctx, earlier)
	all, err := b.makeBackup(ctx, earlier)
	if _, isPause := errors.AsType[pauseError](err); isPause {
		// With places, a leader of 1.2.0 would take the reply for a success.
		return &skepv1.VolumeReply{PauseFailure: err.Error(), Repaired: order.GetRepair()}, nil
	} else if err != nil {
		return nil, err
	}
	reply, err := b.prune(ctx, earlier, all)
	if err != nil {
		return nil, err
	}
	reply.PausedMillis, reply.Repaired, reply.Places = uint64(b.paused.Milliseconds()), order.GetRepair(), reports
	isLast := func(s backups.Snapshot) bool { return s.ID == order.GetLast() }
	reply.LastMissing = order.GetLast() != "" && !slices.ContainsFunc(earlier, isLast)
	return reply, nil
}

// makeBackup stores a snapshot with the tags of a backup, and returns all snapshots.
func (b *backup) makeBackup(ctx context.Context, earlier []backups.Snapshot) (all []backups.Snapshot, err error) {
	if b.config.Mode == backups.Dump {
		err = b.withHooks(ctx, b.dump)
	} else {
		b.tagPlaces()
		all, err = b.storeSmall(ctx, earlier)
		if !errors.Is(err, errNoImage) {
			return all, err
		}
		err = b.copyFiles(ctx, earlier)
	}
	if err != nil {
		return nil, err
	}
	tags, err := b.finalTags(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.repo.Retag(ctx, b.snapshot, tags); err != nil {
		return nil, err
	}
	return b.repo.Snapshots(ctx)
}

func (b *backup) tagPlaces() {
	for _, v := range b.order.GetVolumes() {
		b.tags = append(b.tags, backups.VolumeTag+"="+v.GetName())
	}
	for _, p := range b.directories {
		b.tags = append(b.tags, backups.DirectoryTag+"="+url.PathEscape(p.order.GetName()))
	}
}

// finalTags returns the tags that make a backup of what was read. It fails if a volume was replaced meanwhile.
func (b *backup) finalTags(ctx context.Context) ([]string, error) {
	if err := b.findVolumes(ctx); err != nil {
		return nil, err
	}
	sizes, err := b.sizeTags(ctx)
	tags := slices.Concat(b.tags, sizes, []string{backups.CompleteTag, backups.BytesTag + "=" + strconv.FormatUint(b.size, 10)})
	if b.order.GetAcceptSize() {
		tags = append(tags, backups.AcceptedTag)
	}
	return tags, err
}

// findVolumes checks that the volumes are the recorded ones.
func (b *backup) findVolumes(ctx context.Context) (err error) {
	b.source.Paths, b.source.Exclude = nil, nil
	for _, v := range b.order.GetVolumes() {
		b.volumesDir, err = b.Engine.VolumeDir(ctx, v.GetName(), v.GetOldId())
		if err != nil {
			return err
		}
		// restic would store a link to another disk instead of the data.
		path := filepath.Join(v.GetName(), "_data")
		if target, err := os.Readlink(filepath.Join(b.volumesDir, path)); err == nil && b.config.Mode != backups.Dump {
			return model.Errorf(model.Precondition, "the directory of volume %s is a link to %s: mount that disk there instead", v.GetName(), target)
		}
		b.source.Paths = append(b.source.Paths, path)
		b.source.Exclude = append(b.source.Exclude, filepath.Join(path, runtime.StashDir))
	}
	b.source.Dir = b.volumesDir
	b.addDirectories()
	return nil
}

// pass stores one snapshot of the places.
func (b *backup) pass(ctx context.Context) error {
	return b.read(func() error { return b.store(ctx) })
}

// store stores one snapshot of the source, which is the parent of the next.
func (b *backup) store(ctx context.Context) error {
	stored, err := b.repo.Backup(ctx, b.source, append(slices.Clone(b.tags), backups.IncompleteTag))
	b.snapshot, b.size, b.files, b.source.Parent = stored.ID, stored.Bytes, stored.Files, stored.ID
	return err
}

// volumeDirs returns the directories of the volumes.
func (b *backup) volumeDirs() (dirs []string) {
	for _, v := range b.order.GetVolumes() {
		dirs = append(dirs, filepath.Join(b.volumesDir, v.GetName(), "_data"))
	}
	return dirs
}

// copyFiles reads the volumes while they are in use, and then what has changed while they are not.
func (b *backup) copyFiles(ctx context.Context, earlier []backups.Snapshot) error {
	checkpoint, err := b.checkpoint(ctx, earlier)
	if err != nil {
		return err
	}
	b.tags = append(b.tags, checkpointTag+"="+strconv.FormatInt(checkpoint.Time().Unix(), 10))
	first, err := b.livePass(ctx, checkpoint)
	if err != nil {
		return err
	}
	if b.config.Mode == backups.Pause {
		return b.whilePaused(ctx, first)
	}
	if _, err := b.touch(ctx, checkpoint); err != nil {
		return err
	}
	return b.withHooks(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeoutCause(ctx, holdLimit, fmt.Errorf("the changed files were not stored within %s", holdLimit))
		defer cancel()
		if b.config.Mode == backups.Stop {
			return b.whileStopped(ctx)
		}
		return b.pass(ctx)
	})
}

// checkpoint chooses the parent of the first pass, and makes restic notice the writes through mmap that followed it.
func (b *backup) checkpoint(ctx context.Context, earlier []backups.Snapshot) (treecopy.Checkpoint, error) {
	now, err := b.newCheckpoint()
	if err != nil {
		return now, err
	}
	for _, parent := range slices.Backward(earlier) {
		seconds, err := strconv.ParseInt(parent.Value(checkpointTag), 10, 64)
		// The versions that set no backups.SwarmTag did not write mounted disks out, so their snapshots may lack writes through mmap.
		unsynced := now.Mounted() && parent.Value(backups.SwarmTag) == ""
		if err != nil || seconds > now.Time().Unix() || b.fresh || unsynced || !b.owns(parent) {
			continue
		}
		b.source.Parent, b.parentCheckpoint = parent.ID, now.CheckpointAt(time.Unix(seconds, 0))
		touched, err := b.touch(ctx, b.parentCheckpoint)
		if err != nil || !touched {
			return now, err
		}
		if err := backoff.Sleep(ctx, treecopy.SettleTime); err != nil { // or the second pass would read them all again
			return now, err
		}
		return b.newCheckpoint()
	}
	return now, nil
}

// withStaged calls f with the places that containers can write to. Volumes need no staging.
func (b *backup) withStaged(f func(dirs []string) error) error {
	if len(b.written()) == 0 {
		return f(b.volumeDirs())
	}
	return b.read(func() error { return f(b.changing()) })
}

func (b *backup) newCheckpoint() (c treecopy.Checkpoint, err error) {
	err = b.withStaged(func(dirs []string) error {
		c, err = treecopy.NewCheckpoint(dirs...)
		return err
	})
	return c, err
}

func (b *backup) touch(ctx context.Context, since treecopy.Checkpoint) (touched bool, err error) {
	err = b.withStaged(func(dirs []string) error {
		for _, dir := range dirs {
			some, err := since.Touch(ctx, dir)
			touched = touched || some
			if err != nil {
				return err
			}
		}
		return nil
	})
	return touched, err
}

// dump stores the output of the dump command.
func (b *backup) dump(ctx context.Context) error {
	id, err := b.ownContainer(ctx)
	if err == nil && id == "" {
		err = model.Errorf(model.Precondition, "%s has no running task for the dump command", volumes.SlotName(b.order.GetSlot()))
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, in := io.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- b.Exec(ctx, "the dump command", id, b.config.Dump[0], in)
		_ = in.Close() // it never fails
	}()
	stream := bufio.NewReader(out)
	limit := b.repo.StallTimeout
	if b.order.GetLabels()[backups.ModeLabel] != "" { // the command may write a file first
		limit = day
	}
	silence := time.AfterFunc(limit, func() { _ = out.Close() }) // it never fails
	_, err = stream.Peek(1)
	if !silence.Stop() {
		cancel()
		_, _ = out.Close(), <-done // it fails because of that
		return fmt.Errorf("the dump command has printed nothing for %s: check whether it waits for a lock or for input. "+
			"To allow it a day, set the label %s to dump", limit, backups.ModeLabel)
	}
	if err != nil {
		return cmp.Or(<-done, errors.New("the dump command printed nothing: it must write the dump to its standard output"))
	}
	b.source = restic.Source{Name: dumpFile, Stream: struct {
		io.Reader
		io.Closer
	}{stream, out}}
	stored := b.store(ctx)
	if stored != nil {
		cancel()
		_, _ = out.Close(), <-done // the command fails because of that
		return stored
	}
	select {
	case err = <-done:
	default: // restic has ended early
		cancel()
		_, _ = out.Close(), <-done // the command fails because of that
		return errors.New("restic has not read the whole dump")
	}
	return err
}
