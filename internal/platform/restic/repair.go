package restic

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
)

var (
	// damagedPack matches how versions before repairMinor name a pack file with wrong content, in full or by a prefix.
	damagedPack = regexp.MustCompile(`(?:[Pp]ack ID does not match, want|^pack) ([0-9a-f]{8,64})(?:, got| contains)`)
	// repairCommand matches the advice of later versions.
	repairCommand = regexp.MustCompile(`^restic repair packs ([0-9a-f ]+)$`)
	// foundErrors tells a damaged repository from one that could not be checked.
	foundErrors = regexp.MustCompile(`repository contains errors|LoadIndex returned errors`)
)

// Repair reads all data in the repository, and removes what is damaged or missing from its index, so that the next
// backup stores it again. It reports whether there was damage: no earlier snapshot may be a parent then. It deletes no
// snapshot.
func (r *Repository) Repair(ctx context.Context) (damaged bool, _ error) {
	packs, damaged, err := r.check(ctx)
	if err != nil || !damaged {
		return false, err
	}
	if r.minor < repairMinor {
		if err := r.setAside(packs); err != nil {
			return true, err
		}
		return true, r.run(ctx, command{args: []string{"rebuild-index"}})
	}
	if err := r.run(ctx, command{args: []string{"repair", "index"}}); err != nil || len(packs) == 0 {
		return true, err
	}
	return true, r.run(ctx, command{args: append([]string{"repair", "packs"}, packs...), dir: r.work}) // it leaves copies there
}

// check returns whether the repository is damaged, and the IDs of the pack files with wrong content.
func (r *Repository) check(ctx context.Context) (packs []string, damaged bool, _ error) {
	log, err := os.CreateTemp(r.work, "check") // it may have a line for each file of each snapshot
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = log.Close() }() // temporary
	failure := r.run(ctx, command{args: []string{"check", "--read-data"}, stdout: log, stderr: log})
	if failure == nil {
		return nil, false, nil
	}
	if _, err := log.Seek(0, io.SeekStart); err != nil {
		return nil, false, err
	}
	lines := bufio.NewScanner(log)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		pattern := repairCommand
		if r.minor < repairMinor {
			pattern = damagedPack
		}
		if match := pattern.FindStringSubmatch(lines.Text()); match != nil {
			packs = append(packs, strings.Fields(match[1])...)
		}
		damaged = damaged || foundErrors.Match(lines.Bytes())
	}
	if err := lines.Err(); err != nil || !damaged {
		return nil, false, errors.Join(failure, err)
	}
	slices.Sort(packs)
	return slices.Compact(packs), true, nil
}

// setAside moves pack files to the directory damaged of the repository, where restic does not look.
func (r *Repository) setAside(packs []string) error {
	if len(packs) == 0 {
		return nil
	}
	if !backups.IsDirectory(r.spec.GetLocation()) {
		return model.Errorf(model.Precondition, "the repository %s has damaged files, which a new backup would reuse: install restic 0.%d or "+
			"later, or move the files whose names begin with %s out of its directory data", r.location(), repairMinor, strings.Join(packs, ", "))
	}
	aside := filepath.Join(r.location(), "damaged")
	err := os.MkdirAll(aside, 0o700)
	for _, id := range packs {
		dir := filepath.Join(r.location(), "data", id[:2])
		files, unread := os.ReadDir(dir)
		err = errors.Join(err, unread)
		for _, f := range files {
			if strings.HasPrefix(f.Name(), id) {
				err = errors.Join(err, os.Rename(filepath.Join(dir, f.Name()), filepath.Join(aside, f.Name())))
			}
		}
	}
	if err != nil {
		return fmt.Errorf("move damaged files aside: %w", err)
	}
	return nil
}
