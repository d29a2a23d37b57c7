package deploy

import (
	"context"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// IsConflict reports whether a write has failed because its object had changed since it was read.
func IsConflict(err error) bool {
	return err != nil && strings.Contains(err.Error(), model.ErrSequence.Text)
}

// RetryConflict retries f when another client, or the swarm itself, changed the object between the read and the write.
func RetryConflict(ctx context.Context, f func() error) error {
	for attempt := 0; ; attempt++ {
		err := f()
		if attempt == 10 || !IsConflict(err) {
			return err
		}
		if backoff.Sleep(ctx, time.Duration(attempt+1)*20*time.Millisecond) != nil {
			return err
		}
	}
}
