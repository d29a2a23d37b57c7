package deploy

import (
	"context"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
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
		select {
		case <-ctx.Done():
			return err
		case <-time.After(time.Duration(attempt+1) * 20 * time.Millisecond):
		}
	}
}
