package certs

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/internal/core/model"
)

// Skep's limits stay below those of Let's Encrypt: 5 failed validations per name and hour, 5 certificates per name and
// week, and 300 orders per account in 3 hours.
const (
	// failuresPerHour bounds the failed validations of a host. Automatic retries leave the last one for a change of DNS
	// or a user's request.
	failuresPerHour = 4
	// extrasPerWeek bounds the certificates of a host that are not regular renewals.
	extrasPerWeek = 4
	// ordersPerPeriod bounds the orders of the account, except for regular renewals. Hosts that have failed stop at
	// retriesPerPeriod, so that they cannot keep new hosts from ordering.
	ordersPerPeriod  = 250
	retriesPerPeriod = 150
	orderPeriod      = 3 * time.Hour

	// After quickAttempts failures in a row, even a user's request waits for requestDelay, and counts as a retry. A
	// script would otherwise use up the orders of the whole swarm.
	quickAttempts = 10
	requestDelay  = 5 * time.Minute

	// unresolvedDelay is how long the first order waits for the host to resolve.
	unresolvedDelay = time.Hour
	// abandonedAfter is how long a host is rejected before it is retried only daily.
	abandonedAfter = 3 * day
)

// hold is a reason not to contact the authority yet.
type hold struct {
	until time.Time
	// reason is empty for the backoff after a failure.
	reason string
	// never is set if only a change of the settings ends the hold.
	never bool
}

func (h hold) active(now time.Time) bool { return h.never || h.until.After(now) }

// hold returns the longest of the waits that apply to the next attempt.
func (v View) hold(now time.Time) hold {
	r := v.Record
	if len(v.Challenges()) == 0 {
		return hold{never: true, reason: "a wildcard needs the DNS-01 challenge: an admin must run `skep https enable` with " +
			"--dns-server or --dns-job; or use your own certificate with the label skep.https.certificate"}
	}
	var h hold
	wait := func(until time.Time, reason string) {
		if until.After(h.until) {
			h = hold{until: until, reason: reason}
		}
	}
	wait(timeOf(r.GetFailure().GetRetryAfter()), "the authority demands a wait")
	if r.GetFailure() != nil && !r.GetRetry() {
		wait(timeOf(r.GetFailure().GetLast()).Add(v.backoff()), "")
	}
	if r.GetOrder() != nil {
		return h
	}
	persistent := r.GetFailure().GetCount() >= quickAttempts
	if persistent && r.GetRetry() {
		wait(timeOf(r.GetFailure().GetLast()).Add(requestDelay), fmt.Sprintf("%d attempts in a row have failed", r.GetFailure().GetCount()))
	}
	if r.GetRetry() {
		wait(freeAt(r.GetFailedValidations(), failuresPerHour, time.Hour), fmt.Sprintf("%d validations failed within an hour", failuresPerHour))
	} else {
		wait(freeAt(r.GetFailedValidations(), failuresPerHour-1, time.Hour), "")
	}
	if v.regular(now) {
		return h
	}
	if since := r.GetLookup().GetUnresolvedSince(); since != nil && r.GetCurrent() == nil && !r.GetRetry() && !v.hasDNSProvider() {
		wait(since.AsTime().Add(unresolvedDelay), "the name does not resolve: create an A or AAAA record with the address of a node")
	}
	limit := func(until time.Time, reason string) {
		if !until.IsZero() {
			wait(model.Earlier(until, v.regularFrom()), reason)
		}
	}
	if r.GetCurrent().GetIssuer() == v.issuer() { // each authority counts only its own
		limit(freeAt(r.GetExtraCertificates(), extrasPerWeek, week), fmt.Sprintf("%d certificates were issued within a week", extrasPerWeek))
	}
	var all, tenant []*timestamppb.Timestamp
	for _, o := range v.Account.GetOrders() {
		all = append(all, o.GetAt())
		if o.GetTenant() != "" && o.GetTenant() == v.Claim.Tenant {
			tenant = append(tenant, o.GetAt())
		}
	}
	orders := ordersPerPeriod
	if persistent || r.GetFailure() != nil && !r.GetRetry() {
		orders = retriesPerPeriod
	}
	limit(freeAt(all, orders, orderPeriod), fmt.Sprintf("the swarm has placed %d orders within 3 hours", orders))
	if n := v.Claim.WeeklyLimit; n > 0 && !r.GetOrdered() {
		wait(freeAt(tenant, n, week), fmt.Sprintf("%s has reached its limit of %d new names a week, which an admin can raise", v.Claim.Tenant, n))
	}
	return h
}

// backoff returns the wait after the last failure.
func (v View) backoff() time.Duration {
	f, c := v.Record.GetFailure(), v.Record.GetCurrent()
	last, expiry := timeOf(f.GetLast()), timeOf(c.GetNotAfter())
	// Hourly failures for weeks would make the authority pause the host, so they are reserved for the time around expiry.
	urgent := expiry.Sub(last) < v.lifetime()/3 && last.Sub(expiry) < abandonedAfter
	switch {
	case f.GetFallback():
		return 0
	case f.GetRejected() && last.Sub(timeOf(f.GetFirst())) >= abandonedAfter && !urgent:
		return day
	}
	waits := []time.Duration{2 * time.Minute, 10 * time.Minute, 30 * time.Minute, time.Hour}
	wait := waits[min(max(int(f.GetCount()), 1), len(waits))-1]
	if expiry.After(last) { // a short-lived certificate needs several attempts before it expires
		wait = min(wait, max(v.lifetime()/20, 2*time.Second))
	}
	return wait
}

// freeAt returns when fewer than limit of the times, which are sorted, lie within the past period. It is zero if there
// are fewer than limit in all.
func freeAt(times []*timestamppb.Timestamp, limit int, period time.Duration) time.Time {
	if len(times) < limit {
		return time.Time{}
	}
	return times[len(times)-limit].AsTime().Add(period)
}

// appendRecent appends now to times, and drops those that are older than period.
func appendRecent(times []*timestamppb.Timestamp, now time.Time, period time.Duration) []*timestamppb.Timestamp {
	times = slices.DeleteFunc(times, func(t *timestamppb.Timestamp) bool { return now.Sub(t.AsTime()) >= period })
	return append(times, timestamppb.New(now))
}
