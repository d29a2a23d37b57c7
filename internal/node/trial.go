package node

import (
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

// steady is how long a component must run before it is considered recovered.
const steady = 2 * time.Second

// trial tracks the retries of a component that is restarted until it works. It belongs to one
// goroutine.
type trial struct {
	log   *slog.Logger
	tries *backoff.Backoff
	fault string // the last logged error
}

// newTrial returns a trial for the component that part names in the log.
func newTrial(log *slog.Logger, part string) *trial {
	return &trial{
		log:   log.With(slog.String("part", part)),
		tries: backoff.New(backoff.Policy{First: 500 * time.Millisecond, Max: 10 * time.Second, Jitter: 0.2, Good: time.Minute}),
	}
}

// failed records a failure and returns the delay before the next attempt. A repeated error is
// logged only once, so as not to add to a full disk.
func (t *trial) failed(err error) time.Duration {
	if text := err.Error(); text != t.fault {
		t.fault = text
		t.log.Error("a part of this node failed; trying again until it works", slog.Any("error", err))
	}
	return t.tries.Next()
}

// works records that the component is running.
func (t *trial) works() {
	if t.fault != "" {
		t.fault = ""
		t.log.Info("a part of this node works again")
	}
}
