package certs

import (
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

// Step is an action of the leader for one host.
type Step int

// The steps.
const (
	// Wait does nothing until Plan.Wake, or until the view changes.
	Wait Step = iota
	// SignLocally issues a certificate from the local authority, for [View.Obtained].
	SignLocally
	// BeginOrder looks the host up, for [View.Resolved], and then calls [View.Begin].
	BeginOrder
	// ContinueOrder takes the stored order to its end: [View.Obtained] or [View.Failed].
	ContinueOrder
	// AskWindow asks the authority when to renew, for [View.Suggested].
	AskWindow
	// RemoveTXT removes the record of a DNS-01 challenge that has ended.
	RemoveTXT
)

// Plan is what to do next for one host.
type Plan struct {
	Step Step
	// Wake is when time alone could change a plan to wait; zero means never.
	Wake time.Time
	// Poll is the interval at which to look the host up while waiting, for [View.Resolved]; zero means never.
	Poll time.Duration
}

// removalRetry is the delay after a failure to remove the record of a DNS-01 challenge.
const removalRetry = 10 * time.Minute

// Next decides the next step for a host whose certificate does not come from a secret.
func (v View) Next(now time.Time) Plan {
	txt := v.Record.GetTxt()
	if txt == nil || v.Record.GetOrder() != nil {
		return v.next(now)
	}
	retry := timeOf(txt.GetFailedAt()).Add(removalRetry)
	if !retry.After(now) {
		return Plan{Step: RemoveTXT}
	}
	p := v.next(now)
	p.Wake = model.Earlier(p.Wake, retry)
	return p
}

func (v View) next(now time.Time) Plan {
	r := v.Record
	switch {
	case Source(v.Settings, v.Claim) == Local:
		// A certificate from the future was signed by a leader with a wrong clock.
		if v.due(now) || timeOf(r.GetCurrent().GetObtained()).After(now.Add(backdate)) {
			return Plan{Step: SignLocally}
		}
		return Plan{Wake: timeOf(r.GetCurrent().GetRenewAt())}
	case !v.registered():
		return Plan{}
	case r.GetOrder() == nil && !v.due(now):
		askAt := timeOf(r.GetCurrent().GetAskAt())
		if !askAt.After(now) {
			return Plan{Step: AskWindow}
		}
		p := Plan{Wake: model.Earlier(askAt, timeOf(r.GetCurrent().GetRenewAt()))}
		if v.Claim.UI {
			p.Poll = uiLookupInterval
		}
		return p
	}
	switch h := v.hold(now); {
	case h.active(now):
		return Plan{Wake: h.until, Poll: v.pollInterval(now)}
	case r.GetOrder() != nil:
		return Plan{Step: ContinueOrder}
	}
	return Plan{Step: BeginOrder}
}

func (v View) registered() bool {
	return v.Account.GetUrl() != "" && v.Account.GetDirectory() == v.Settings.GetDirectory()
}

// issuer returns the authority that the host's certificate should come from.
func (v View) issuer() string {
	if Source(v.Settings, v.Claim) == Local {
		return Local
	}
	return v.Settings.GetDirectory()
}

// due reports whether the host needs a new certificate.
func (v View) due(now time.Time) bool {
	c := v.Record.GetCurrent()
	return c.GetIssuer() != v.issuer() || v.Record.GetRequested() || !timeOf(c.GetRenewAt()).After(now)
}

// lifetime returns how long the current certificate was valid when it was obtained; zero without one.
func (v View) lifetime() time.Duration {
	return timeOf(v.Record.GetCurrent().GetNotAfter()).Sub(timeOf(v.Record.GetCurrent().GetObtained()))
}

// regularFrom returns the time from which a new certificate is a regular renewal, which no limit of Skep's delays:
// after a third of the lifetime. It is zero if the authority has not issued the current certificate.
func (v View) regularFrom() time.Time {
	if v.Record.GetCurrent().GetIssuer() != v.issuer() {
		return time.Time{}
	}
	return timeOf(v.Record.GetCurrent().GetObtained()).Add(v.lifetime() / 3)
}

func (v View) regular(now time.Time) bool {
	from := v.regularFrom()
	return !from.IsZero() && !from.After(now)
}

// pollInterval returns how often to check whether DNS has changed. It grows with the age of the problem.
func (v View) pollInterval(now time.Time) time.Duration {
	since := timeOf(v.Record.GetLookup().GetUnresolvedSince())
	if f := v.Record.GetFailure(); f.GetRejected() {
		since = timeOf(f.GetFirst())
	}
	if since.IsZero() {
		return 0
	}
	return min(max(now.Sub(since)/20, 5*time.Second), 5*time.Minute)
}
