package jsonlog

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"
)

// Begin returns the time of a log's first entry if rotation may have deleted earlier ones, and otherwise zero. That is the
// case once the log has as many files as it keeps.
func Begin(ctx context.Context, cfg Config) (begin time.Time) {
	oldest := cmp.Or(cfg.MaxFiles, DefaultMaxFiles) - 1
	_, plainErr := os.Stat(numbered(cfg.Path, oldest))
	_, zippedErr := os.Stat(zipped(cfg.Path, oldest))
	if oldest == 0 || plainErr != nil && zippedErr != nil {
		return begin
	}
	_ = Read(ctx, cfg.Path, Options{Tail: -1}, func(e Entry) error {
		begin = e.Time
		return errors.ErrUnsupported // which ends the reading
	})
	return begin
}
