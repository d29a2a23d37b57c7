package skepapi

import (
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// remembersFor is how long a caller counts as one with an older skep.
const remembersFor = 10 * time.Minute

// OlderClients recognizes the requests of a skep before 1.3.0, and those of no other program. That skep names itself only
// to Docker's API, which each of its commands calls first. To Skep's API it looks like any Go program. The zero value is
// ready, and safe for concurrent use.
type OlderClients struct {
	mu   sync.Mutex
	seen map[string]time.Time // by caller
}

func callerOf(r *http.Request) string {
	return model.CallerName(wire.PrincipalOf(r.Context()).GetWho())
}

// Note remembers the caller of an authorized request if that comes from an older skep.
func (o *OlderClients) Note(r *http.Request) {
	if r.UserAgent() != "skep" {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.seen == nil {
		o.seen = map[string]time.Time{}
	}
	maps.DeleteFunc(o.seen, func(_ string, at time.Time) bool { return time.Since(at) > remembersFor })
	o.seen[callerOf(r)] = time.Now()
}

// Sent reports whether a request has Go's default user agent, and its caller has just used an older skep.
func (o *OlderClients) Sent(r *http.Request) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return strings.HasPrefix(r.UserAgent(), "Go-http-client/") && time.Since(o.seen[callerOf(r)]) <= remembersFor
}
