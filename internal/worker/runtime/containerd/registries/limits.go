package registries

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// shortLimit is the longest limit that a request waits for, and longestWait the bound of all its waits.
	shortLimit, longestWait = 10 * time.Second, 30 * time.Second
	// longestText bounds the registry's explanation in an error.
	longestText = 500
)

// limits holds requests back from registries that answered "too many requests".
type limits struct {
	mu  sync.Mutex
	all map[limitKey]*limit
}

// limitKey identifies a rate limit: registries count anonymous requests by address, and others by account.
type limitKey struct {
	host        string
	credentials [sha256.Size]byte // zero for none
}

// limit is a rate limit that a registry has imposed.
type limit struct {
	until time.Time
	text  string
	retry *backoff.Backoff // for responses without Retry-After
}

func newLimits() *limits { return &limits{all: map[limitKey]*limit{}} }

// transport returns next for requests with some credentials, which may be nil. It waits for short limits, and fails
// requests at once during long ones: one pull makes many requests, and some registries extend the limit with each.
func (l *limits) transport(next http.RoundTripper, auth *registry.AuthConfig) http.RoundTripper {
	var credentials [sha256.Size]byte
	if auth != nil && auth.Username+auth.Password+auth.IdentityToken+auth.RegistryToken != "" {
		credentials = sha256.Sum256(fmt.Appendf(nil, "%q", []string{auth.Username, auth.Password, auth.IdentityToken, auth.RegistryToken}))
	}
	return roundTripper(func(r *http.Request) (*http.Response, error) {
		return l.roundTrip(next, r, limitKey{r.URL.Host, credentials})
	})
}

func (l *limits) roundTrip(next http.RoundTripper, r *http.Request, key limitKey) (*http.Response, error) {
	end := time.Now().Add(longestWait)
	if deadline, ok := r.Context().Deadline(); ok && deadline.Before(end) {
		end = deadline
	}
	tooLong := func(after time.Duration) bool { return after > shortLimit || after >= time.Until(end) }
	for {
		if limited := l.current(key); limited != nil {
			if tooLong(limited.After) {
				return nil, limited
			}
			if err := backoff.Sleep(r.Context(), limited.After); err != nil {
				return nil, err
			}
		}
		resp, err := next.RoundTrip(r)
		if err != nil {
			return nil, err
		}
		if resp.StatusCode != http.StatusTooManyRequests {
			l.served(key)
			return resp, nil
		}
		limited := l.refused(key, retryAfter(resp.Header.Get("Retry-After"), time.Now()), explanation(resp))
		again, replayable := replay(r)
		if replayable && !tooLong(limited.After) {
			r = again
			continue
		}
		if r.Method == http.MethodHead && limited.Text == "" {
			limited = l.refused(key, 0, explanationOfHead(r.Context(), next, r))
		}
		return nil, limited
	}
}

// replay returns a request for another attempt, and false if its body cannot be read again.
func replay(r *http.Request) (*http.Request, bool) {
	if r.Body == nil || r.Body == http.NoBody {
		return r, true
	}
	if r.GetBody == nil {
		return nil, false
	}
	again := r.Clone(r.Context())
	var err error
	again.Body, err = r.GetBody()
	return again, err == nil
}

// explanation reads and closes the body of a refusal, and returns its text as one printable line.
func explanation(resp *http.Response) string {
	defer func() { _ = resp.Body.Close() }()                 // only read from
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 16<<10)) // a part of the text is better than none
	text := message(body)
	if text == "" && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/plain") {
		text = string(body)
	}
	words := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return fmt.Sprintf("%.*s", longestText, strings.Join(words, " "))
}

// explanationOfHead repeats a refused HEAD request as GET, whose answer has a body.
func explanationOfHead(ctx context.Context, next http.RoundTripper, r *http.Request) string {
	get := r.Clone(ctx)
	get.Method = http.MethodGet
	resp, err := next.RoundTrip(get)
	if err != nil {
		return ""
	}
	if resp.StatusCode != http.StatusTooManyRequests {
		_ = resp.Body.Close() // it is not read
		return ""
	}
	return explanation(resp)
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// current returns the limit that is in force, or nil.
func (l *limits) current(key limitKey) *runtime.LimitedError {
	l.mu.Lock()
	defer l.mu.Unlock()
	if one := l.all[key]; one != nil && time.Now().Before(one.until) {
		return one.error(key)
	}
	return nil
}

func (l *limit) error(key limitKey) *runtime.LimitedError {
	return &runtime.LimitedError{Registry: key.host, After: time.Until(l.until), Text: l.text}
}

// served forgets a limit that is over.
func (l *limits) served(key limitKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if one := l.all[key]; one != nil && !time.Now().Before(one.until) {
		delete(l.all, key)
	}
}

// refused notes a refusal and returns the limit.
func (l *limits) refused(key limitKey, wanted time.Duration, text string) *runtime.LimitedError {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(l.all, func(_ limitKey, one *limit) bool { return now.Sub(one.until) > longestRefusal })
	one := l.all[key]
	if one == nil {
		one = &limit{retry: backoff.New(backoff.Policy{First: time.Second, Max: 5 * time.Minute})}
		l.all[key] = one
	}
	switch until := now.Add(wanted); {
	case wanted > 0 && until.After(one.until):
		one.until = until
	case !now.Before(one.until): // requests that were refused together count once
		one.until = now.Add(one.retry.Next())
	}
	if text != "" {
		one.text = text
	}
	return one.error(key)
}

// longestRefusal bounds what a registry may ask for: a wrong answer must not end all pulls.
const longestRefusal = time.Hour

// retryAfter reads an HTTP header of that name: seconds, or a date. Zero is none.
func retryAfter(value string, now time.Time) time.Duration {
	if n, err := strconv.ParseUint(value, 10, 32); err == nil {
		return min(longestRefusal, time.Duration(n)*time.Second)
	}
	if at, err := http.ParseTime(value); err == nil {
		return min(longestRefusal, max(0, at.Sub(now)))
	}
	return 0
}
