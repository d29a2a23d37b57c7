package authz

import (
	"context"
	"hash/maphash"
	"net/http"
	"net/netip"
	"time"

	"golang.org/x/time/rate"

	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
)

const (
	// The limit of each client. The burst admits the parallel jobs of a CI system behind one address.
	publicPerSecond, publicBurst = 2, 120
	// publicBuckets bounds the memory and the total rate. Clients whose addresses have the same hash share a limit.
	publicBuckets = 256
)

// ClientLimits limits the rate of requests by client address.
type ClientLimits struct {
	seed    maphash.Seed
	buckets [publicBuckets]*rate.Limiter
}

// NewClientLimits returns limits for clients that have not authenticated.
func NewClientLimits(perSecond rate.Limit, burst int) *ClientLimits {
	l := &ClientLimits{seed: maphash.MakeSeed()}
	for i := range l.buckets {
		l.buckets[i] = rate.NewLimiter(perSecond, burst)
	}
	return l
}

func newPublicLimits() *ClientLimits { return NewClientLimits(publicPerSecond, publicBurst) }

// Allow counts a request from HOST:PORT, and reports whether it is within the limit.
func (l *ClientLimits) Allow(remoteAddr string, now time.Time) bool {
	from, _ := netip.ParseAddrPort(remoteAddr) // zero for all clients of sockets
	client := from.Addr().Unmap()
	if client.Is6() { // one site can use all addresses of its /48, which would reach every bucket
		client = netip.PrefixFrom(client, 48).Masked().Addr()
	}
	return l.buckets[maphash.Comparable(l.seed, client)%publicBuckets].AllowN(now, 1)
}

// admitPublic is Gate for a route whose handler authenticates the caller. Requests beyond the rate limit are not audited,
// so that they cannot displace other records.
func (a *Authorizer) admitPublic(r *http.Request, route *httpapi.Route) (*http.Request, func(int, error), error) {
	if !a.publicLimits().Allow(r.RemoteAddr, time.Now()) {
		return r, nil, httpapi.Errorf(http.StatusTooManyRequests, "too many requests from your address: try again in a minute")
	}
	c := &call{record: audit.Record{Who: "anonymous", Role: route.Role.String(), From: r.RemoteAddr, What: route.Pattern}}
	return r.WithContext(context.WithValue(r.Context(), callKey{}, c)), func(status int, failed error) {
		c.record.Status, c.record.Outcome = status, outcomeOf(status, failed)
		if c.record.Outcome == audit.Failed { // the log limits the rate of refusals, and any client can send a bad request
			c.record.Outcome = audit.Refused
		}
		if c.record.Outcome == audit.Refused && failed != nil {
			c.record.Reason = httpapi.TextOf(failed)
		}
		a.record(c.record)
	}, nil
}

// SetCaller names the caller that the handler of a public route has authenticated, for the audit log.
func SetCaller(r *http.Request, who, role string) {
	record := recordOf(r.Context())
	record.Who, record.Role = who, role
}
