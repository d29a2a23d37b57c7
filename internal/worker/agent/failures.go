package agent

import (
	"maps"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

// failures tracks failed image pulls, volume mounts or starts. The task fails immediately, so that an update detects it
// and another node can try, but later tasks that need the same image or volume back off exponentially. The zero value
// is ready for use and safe for concurrent use.
type failures struct {
	lock   sync.Mutex
	failed map[string]*failure
}

// failure is the backoff state of one image or volume.
type failure struct {
	retry *backoff.Backoff
	until time.Time // earliest time of the next attempt
	err   error
}

// retryAfterError is an error that should be retried after a delay.
type retryAfterError struct {
	after time.Duration
	err   error
}

func (e *retryAfterError) Error() string { return e.err.Error() }

func (e *retryAfterError) Unwrap() error { return e.err }

// backoffError returns a retryAfterError if key is still in backoff.
func (f *failures) backoffError(key string) error {
	f.lock.Lock()
	defer f.lock.Unlock()
	if x := f.failed[key]; x != nil {
		if left := time.Until(x.until); left > 0 {
			return &retryAfterError{after: left, err: x.err}
		}
	}
	return nil
}

// maxFailed bounds the number of tracked failures. At the bound, those whose backoff has expired are dropped; if there
// are none, a new failure is retried without backoff.
const maxFailed = 1000

// note records the outcome of an attempt.
func (f *failures) note(key string, err error) {
	f.lock.Lock()
	defer f.lock.Unlock()
	if err == nil {
		delete(f.failed, key)
		return
	}
	x := f.failed[key]
	if x == nil {
		if len(f.failed) >= maxFailed {
			now := time.Now()
			maps.DeleteFunc(f.failed, func(_ string, x *failure) bool { return !x.until.After(now) })
		}
		if len(f.failed) >= maxFailed {
			return
		}
		// The first delay is that of the default restart policy, which has passed already then.
		x = &failure{retry: backoff.New(backoff.Policy{First: 5 * time.Second, Max: time.Minute})}
		if f.failed == nil {
			f.failed = map[string]*failure{}
		}
		f.failed[key] = x
	}
	x.err = err
	x.until = time.Now().Add(x.retry.Next())
}
