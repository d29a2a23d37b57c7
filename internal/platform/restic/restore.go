package restic

import (
	"bytes"
	"context"
	"regexp"
	"slices"
	"strconv"
)

const selinuxLabel = "security.selinux"

// errorCount matches the last message of a restore that has continued after errors.
var errorCount = regexp.MustCompile(`There were (\d+) errors`)

// Restore writes a snapshot, or only the given paths of it, into an empty directory, and verifies what it has written.
//
// From version 0.17 on, restic removes the extended attributes that a snapshot lacks, which SELinux refuses for its
// labels. restic then restores the rest, and fails before it verifies. A second run compares each file with the
// snapshot, and downloads nothing that matches. Only that run leaves the labels alone, so those that a snapshot has
// are restored.
func (r *Repository) Restore(ctx context.Context, id, dir string, only ...string) error {
	args := []string{"restore", "--no-lock", "--verify", "--quiet", "--target", dir}
	if r.minor >= sparseMinor {
		args = append(args, "--sparse")
	}
	for _, path := range only {
		args = append(args, "--include", path)
	}
	onlyLabels, err := r.restore(ctx, args, id)
	if !onlyLabels {
		return err
	}
	if r.minor >= xattrFilterMinor {
		args = append(args, "--exclude-xattr", selinuxLabel)
	}
	onlyLabels, err = r.restore(ctx, args, id)
	if !onlyLabels {
		return err
	}
	return nil
}

// restore runs restic once, and reports whether it has failed only because SELinux has kept its labels.
func (r *Repository) restore(ctx context.Context, args []string, id string) (onlyLabels bool, _ error) {
	var refused, total int
	count := func(line []byte) {
		if bytes.HasSuffix(line, []byte(" "+selinuxLabel+": permission denied")) {
			refused++
		} else if match := errorCount.FindSubmatch(line); match != nil {
			total, _ = strconv.Atoi(string(match[1])) // digits
		}
	}
	err := r.run(ctx, command{args: slices.Concat(args, []string{"--", id}), stderr: &lines{visit: count}})
	return err != nil && total > 0 && refused == total, err
}
