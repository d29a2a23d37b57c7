package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
)

// listTimeout bounds Snapshots, with which every use of a repository begins. From version 0.17 on, restic retries for
// 15 minutes, also with wrong credentials.
const listTimeout = 80 * time.Second

// idLength is that of a snapshot's ID in hexadecimal.
const idLength = 64

// Snapshots returns all snapshots, oldest first. The error is of kind NotFound if the repository does not exist.
func (r *Repository) Snapshots(ctx context.Context) ([]backups.Snapshot, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, listTimeout, fmt.Errorf("the target has not been read within %s", listTimeout))
	defer cancel()
	out, err := r.output(ctx, "snapshots", "--json", "--no-lock")
	if err != nil {
		return nil, err
	}
	var list []backups.Snapshot
	if err := json.Unmarshal(out, &list); err != nil {
		return nil, fmt.Errorf("read the output of restic snapshots: %w", err)
	}
	slices.SortStableFunc(list, func(a, b backups.Snapshot) int { return a.Time.Compare(b.Time) })
	return list, nil
}

// Prepare creates the repository if it does not exist, and returns the snapshots.
func (r *Repository) Prepare(ctx context.Context) ([]backups.Snapshot, error) {
	list, err := r.Snapshots(ctx)
	if model.KindOf(err) == model.NotFound {
		err = r.run(ctx, command{args: []string{"init"}})
		r.isUnlocked.Store(err == nil)
	}
	return list, err
}

// Source is what a backup reads: paths below a directory, or else a stream that becomes a file with a name.
type Source struct {
	Dir   string
	Paths []string
	// Exclude are patterns of paths that are left out.
	Exclude []string
	// Parent is the ID of a snapshot. Files whose inodes and times are as in it are not read.
	Parent string
	// Time is that of the snapshot; zero for now.
	Time time.Time

	// Stream is closed if the backup is interrupted, provided that it is an [io.Closer].
	Stream io.Reader
	Name   string
}

// Stored describes a new snapshot.
type Stored struct {
	// ID may be only a prefix.
	ID    string `json:"snapshot_id"`
	Bytes uint64 `json:"total_bytes_processed"`
	Files uint64 `json:"total_files_processed"`
}

// Backup stores a snapshot, and describes it. It does so too with an error that wraps ErrIncomplete.
func (r *Repository) Backup(ctx context.Context, from Source, tags []string) (Stored, error) {
	for _, path := range from.Paths { // restic skips a missing path, and may still exit with 0
		if _, err := os.Lstat(filepath.Join(from.Dir, path)); err != nil {
			return Stored{}, err
		}
	}
	args := []string{"backup", "--json", "--quiet", "--host", "skep", "--tag", strings.Join(tags, ",")}
	switch {
	case from.Stream != nil:
		args = append(args, "--stdin", "--stdin-filename", from.Name)
	case from.Parent != "":
		args = append(args, "--parent", from.Parent)
	default:
		args = append(args, "--force")
	}
	for _, pattern := range from.Exclude {
		args = append(args, "--exclude="+pattern)
	}
	if r.minor >= noScanMinor {
		args = append(args, "--no-scan")
	}
	var out bytes.Buffer
	c := command{dir: from.Dir, stdin: from.Stream, stdout: &out}
	if !from.Time.IsZero() {
		args, c.env = append(args, "--time", from.Time.UTC().Format(time.DateTime+".000000000")), []string{"TZ=UTC"}
	}
	c.args = slices.Concat(args, []string{"--"}, from.Paths)
	err := r.run(ctx, c)
	if err != nil && !errors.Is(err, ErrIncomplete) {
		return Stored{}, err
	}
	stored, unreported := summaryIn(out.Bytes())
	return stored, errors.Join(err, unreported)
}

// summaryIn finds the new snapshot in the output of restic backup.
func summaryIn(out []byte) (Stored, error) {
	for line := range bytes.Lines(out) {
		var summary Stored
		if json.Unmarshal(line, &summary) == nil && summary.ID != "" {
			return summary, nil
		}
	}
	return Stored{}, errors.New("restic backup has not reported a snapshot")
}

// FullID returns the ID of a snapshot that Backup has stored, or "" if only Snapshots can tell. Older versions report
// a prefix, but all keep the snapshot in their cache under its ID.
func (r *Repository) FullID(s Stored) string {
	if len(s.ID) == idLength {
		return s.ID
	}
	found, _ := fs.Glob(os.DirFS(r.work), "cache/*/snapshots/*/"+s.ID+"*") // the prefix is hexadecimal
	if len(found) != 1 || len(filepath.Base(found[0])) != idLength {
		return ""
	}
	return filepath.Base(found[0])
}

// Retag replaces the tags of a snapshot, which gives it a new ID.
func (r *Repository) Retag(ctx context.Context, id string, tags []string) error {
	_, err := r.output(ctx, "tag", "--set", strings.Join(tags, ","), id)
	return err
}

// Delete removes snapshots, and the data that only they use.
func (r *Repository) Delete(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	return r.run(ctx, command{args: append([]string{"forget", "--prune", "--quiet"}, ids...)})
}

// Forget removes snapshots, and leaves their data for the next Delete.
func (r *Repository) Forget(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	return r.run(ctx, command{args: append([]string{"forget", "--quiet"}, ids...)})
}

// Free is Delete for a target that may be full, and also removes the data that failed backups have left. It first
// deletes whole files, which makes room for repacking the others.
func (r *Repository) Free(ctx context.Context, ids []string) error {
	if err := r.unlock(ctx); err != nil { // a backup that has filled the target may have left its lock
		return err
	}
	if err := r.Forget(ctx, ids); err != nil {
		return err
	}
	if err := r.run(ctx, command{args: []string{"prune", "--quiet", "--max-repack-size", "0"}}); err != nil {
		return err
	}
	return r.run(ctx, command{args: []string{"prune", "--quiet"}})
}

// Dump writes one file of a snapshot.
func (r *Repository) Dump(ctx context.Context, id, name string, to io.Writer) error {
	return r.run(ctx, command{args: []string{"dump", "--no-lock", "--quiet", "--", id, name}, stdout: to})
}
