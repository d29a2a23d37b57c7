package ui

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/edge/authz"
)

const (
	// remoteTimeout is the timeout for fetching data from the leader or the nodes.
	remoteTimeout = 30 * time.Second
	// retryEvery is how long an error is kept at most.
	retryEvery = 10 * time.Second
	// A page that is being loaded waits briefly for what it adds to the state, and patiently for its main content.
	briefly, patiently = 30 * time.Millisecond, 2 * time.Second
)

// remote describes data that is not in the replicated state. It is fetched in the background, so that a node that does
// not respond delays no page, and only while a page shows it. The pages of one user share it.
type remote[T any] struct {
	// Key identifies the data among that of one user.
	Key string
	// Every is how often it is fetched again, and Wait how long a page that is being loaded waits for it.
	Every, Wait time.Duration
	Fetch       func(ctx context.Context, c *caller) (T, error)
}

// result is the outcome of a fetch. It is Loading before the first one has ended.
type result[T any] struct {
	Value   T
	Err     error
	Loading bool
}

// missing returns what to show instead of a result that has no value.
func (r result[T]) missing(what string) (_ empty, is bool) {
	switch {
	case r.Loading:
		return empty{Title: "Loading " + what + "…"}, true
	case r.Err != nil:
		return empty{Title: "Cannot read " + what, Hint: prose(capitalized(plain(r.Err))), Failed: true}, true
	default:
		return empty{}, false
	}
}

// remoteCache holds the results of recent fetches.
type remoteCache struct {
	mu      sync.Mutex
	entries map[string]*remoteEntry // by user and key
}

// remoteEntry is guarded by the mutex of its cache.
type remoteEntry struct {
	value any
	err   error
	at    time.Time // zero until the first fetch has ended
	// running is closed when the fetch in progress ends; nil if there is none.
	running chan struct{}
	// waiting are the streams to notify then.
	waiting map[chan struct{}]bool
	expiry  *time.Timer
}

// userKey distinguishes the users, and one user's permissions before and after a change.
func userKey(r *http.Request) string {
	c := authz.CallerOf(r.Context())
	return fmt.Sprintf("%q %q %v %v\n", c.Who, c.Task, c.Role, c.Scope)
}

// get returns the latest result, and starts a fetch if that is due.
func (r remote[T]) get(v *view) result[T] {
	cache, key := &v.ui.cache, userKey(v.request)+r.Key
	cache.mu.Lock()
	defer cache.mu.Unlock()
	e := cache.entries[key]
	if e == nil {
		e = &remoteEntry{waiting: map[chan struct{}]bool{}}
		cache.entries[key] = e
	}
	every := r.Every
	if e.err != nil {
		every = min(every, retryEvery)
	}
	if e.running == nil && v.now.Sub(e.at) >= every {
		e.running = make(chan struct{})
		go r.fetch(v, key, e)
	}
	if running := e.running; running != nil && v.fetched == nil && r.Wait > 0 {
		cache.mu.Unlock()
		select {
		case <-running:
		case <-time.After(r.Wait):
		}
		cache.mu.Lock()
	}
	if e.running != nil && v.fetched != nil {
		e.waiting[v.fetched] = true
	}
	v.refreshAt(e.at.Add(every))
	value, _ := e.value.(T) // nil before the first result
	return result[T]{Value: value, Err: e.err, Loading: e.at.IsZero()}
}

// fetch stores a new result in an entry, which is dropped unless a page fetches it again in time.
func (r remote[T]) fetch(v *view, key string, e *remoteEntry) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(v.request.Context()), remoteTimeout) // other pages may wait for it
	defer cancel()
	value, err := r.Fetch(ctx, v.ui.as(v.request))
	cache := &v.ui.cache
	cache.mu.Lock()
	defer cache.mu.Unlock()
	close(e.running)
	e.value, e.err, e.at, e.running = value, err, time.Now(), nil
	for stream := range e.waiting {
		select {
		case stream <- struct{}{}:
		default: // it has been notified already
		}
	}
	clear(e.waiting)
	if e.expiry != nil {
		e.expiry.Stop()
	}
	e.expiry = time.AfterFunc(2*r.Every, func() {
		cache.mu.Lock()
		defer cache.mu.Unlock()
		if cache.entries[key] == e && e.running == nil {
			delete(cache.entries, key)
		}
	})
}

// expire makes all data of a request's user due, after that user has changed something.
func (c *remoteCache) expire(r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, e := range c.entries {
		if strings.HasPrefix(key, userKey(r)) && !e.at.IsZero() {
			e.at = time.Unix(0, 0)
		}
	}
}
