package restic

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
)

// probeTimeout bounds Probe. With stopGrace, it is shorter than the time for which the leader waits.
const probeTimeout = 70 * time.Second

// probeName is that of the file which Probe stores.
const probeName = "probe"

// bucketAdvice is the next step for an S3 location whose bucket is part of the host name.
const bucketAdvice = "if the host name begins with the bucket, write the location as s3:https://HOST/BUCKET"

// refusedRemoval matches restic's message about a deletion that it would retry in vain, for up to 15 minutes.
var refusedRemoval = regexp.MustCompile(`(?i)(Remove\(<|unable to remove).*(denied|forbidden|not permitted|\b403\b)`)

// Probe creates the repository, and its bucket, unless it exists. It then stores a snapshot, and deletes it again.
func (r *Repository) Probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout,
		fmt.Errorf("the target has not stored and deleted a file within %s", probeTimeout))
	defer cancel()
	err := r.run(ctx, command{args: []string{"init"}}) // without a look first: newer versions wait for a missing bucket
	existed := err != nil && (strings.Contains(err.Error(), "already exists") || strings.Contains(err.Error(), "already initialized"))
	if err != nil && !existed {
		return err
	}
	err = r.storeAndDelete(ctx)
	switch {
	case model.KindOf(err) != model.Denied || backups.BackendOf(r.spec.GetLocation()) != backups.S3:
		return err
	case existed: // possibly since an earlier attempt with this location
		return fmt.Errorf("%w (%s)", err, bucketAdvice)
	default:
		return model.Errorf(model.Precondition, "%s does not list the files that were stored there: %s", r.spec.GetLocation(), bucketAdvice)
	}
}

func (r *Repository) storeAndDelete(ctx context.Context) error {
	if err := os.WriteFile(filepath.Join(r.work, probeName), nil, 0o600); err != nil {
		return err
	}
	var out bytes.Buffer
	store := command{args: []string{"backup", "--json", "--quiet", "--force", "--host", "skep", probeName}, dir: r.work, stdout: &out}
	if err := r.runUntilRefused(ctx, store); err != nil {
		return err
	}
	stored, err := summaryIn(out.Bytes())
	if err != nil {
		return err
	}
	return r.runUntilRefused(ctx, command{args: []string{"forget", "--prune", "--quiet", stored.ID}})
}

// runUntilRefused runs a command, and fails as soon as the target refuses a deletion, such as that of the command's
// lock.
func (r *Repository) runUntilRefused(ctx context.Context, c command) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var refusal tail
	c.stderr = &lines{visit: func(line []byte) {
		if refusal == nil && refusedRemoval.Match(line) {
			refusal = r.redacted(bytes.Clone(line))
			cancel()
		}
	}}
	if err := r.run(ctx, c); refusal == nil {
		return err
	}
	return model.Errorf(model.Precondition, "the target refuses to delete files: %s. Backups need that: allow it for the credentials, "+
		"and turn off lock rules and append-only mode", refusal.String())
}
