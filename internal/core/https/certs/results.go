package certs

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// maxAnswers bounds the different DNS answers that cause a retry, because some servers answer differently each time.
	maxAnswers = 16
	// shortLived is the lifetime below which a certificate is renewed after half of it.
	shortLived = 10 * day
	// maxOrderAge is how long an order is continued after errors.
	maxOrderAge = day
)

// Request asks for a new certificate without waiting for the backoff.
func (v View) Request() { v.Record.Requested, v.Record.Retry = true, true }

// Resolved records the sorted addresses of the host, and the domain whose CAA records exclude the authority, if any. An
// answer that has not failed yet ends the backoff.
func (v View) Resolved(addresses []string, caaDomain string, now time.Time) {
	r := v.Record
	since := r.GetLookup().GetUnresolvedSince()
	if len(addresses) > 0 {
		since = nil
	} else if since == nil {
		since = timestamppb.New(now)
	}
	r.Lookup = &skepv1.HostCertificate_Lookup{Addresses: addresses, UnresolvedSince: since, CaaDomain: caaDomain}
	if r.GetFailure().GetRejected() && v.noteAnswer() && (len(addresses) > 0 || v.hasDNSProvider()) {
		r.Retry = true
	}
}

// noteAnswer adds the current DNS answer to those that have been tried, and reports whether it is new.
func (v View) noteAnswer() bool {
	f, l := v.Record.GetFailure(), v.Record.GetLookup()
	answer := strings.Join(l.GetAddresses(), ",") + ";" + l.GetCaaDomain()
	if len(f.GetAnswers()) >= maxAnswers || slices.Contains(f.GetAnswers(), answer) {
		return false
	}
	f.Answers = append(f.Answers, answer)
	return true
}

// Begin starts an order for a key in PEM form and counts it against the limits, if that is still the next step.
func (v View) Begin(key []byte, now time.Time) {
	if v.Next(now).Step != BeginOrder {
		return
	}
	r := v.Record
	if !v.regular(now) {
		order := &skepv1.ACMEAccount_Order{At: timestamppb.New(now)}
		if !r.GetOrdered() && v.Claim.WeeklyLimit > 0 {
			order.Tenant = v.Claim.Tenant
		}
		v.Account.Orders = append(slices.DeleteFunc(v.Account.GetOrders(), func(o *skepv1.ACMEAccount_Order) bool {
			age := now.Sub(o.GetAt().AsTime())
			return age >= week || age >= orderPeriod && o.GetTenant() == ""
		}), order)
	}
	r.Ordered = true
	r.Order = &skepv1.HostCertificate_Order{Key: key, Account: v.Account.GetUrl(), Started: timestamppb.New(now)}
}

// Obtained makes a chain and its key, in PEM form, the host's certificate. It changes nothing if it returns an error.
func (v View) Obtained(chain, key []byte, now time.Time) error {
	b, err := parseBundle(slices.Concat(chain, []byte("\n"), key))
	if err == nil {
		err = b.check(v.Claim.Host)
	}
	if err == nil && !b.leaf.NotAfter.After(now) {
		err = errors.New("it has expired")
	}
	if err != nil {
		return fmt.Errorf("the authority returned an unusable certificate: %w", err)
	}
	r := v.Record
	if r.GetCurrent().GetIssuer() != v.issuer() {
		r.ExtraCertificates = nil
	}
	if v.issuer() != Local && !v.regular(now) {
		r.ExtraCertificates = appendRecent(r.GetExtraCertificates(), now, week)
	}
	lifetime := b.leaf.NotAfter.Sub(now)
	renewAt := now.Add(lifetime / 3 * 2)
	if lifetime < shortLived {
		renewAt = now.Add(lifetime / 2)
	}
	r.Current = &skepv1.HostCertificate_Issued{
		Chain: b.chain, Key: b.key, Issuer: v.issuer(),
		Obtained: timestamppb.New(now), NotAfter: timestamppb.New(b.leaf.NotAfter), RenewAt: timestamppb.New(renewAt),
	}
	if challenge := r.GetOrder().GetChallenge(); challenge != "" {
		r.Challenge = challenge
	}
	r.Order, r.Failure, r.Requested, r.Retry = nil, nil, false, false
	return nil
}

// RemovedTXT records the result of RemoveTXT. After a failure the record is kept for another attempt, because it hides
// a wildcard DNS record from the host's name.
func (v View) RemovedTXT(failure error, now time.Time) {
	if txt := v.Record.GetTxt(); failure != nil && txt != nil && v.hasDNSProvider() {
		txt.FailedAt, txt.Error = timestamppb.New(now), Printable(failure.Error())
		return
	}
	v.Record.Txt = nil
}

// Window is the authority's answer to when a certificate should be renewed (RFC 9773).
type Window struct {
	// Start and End are zero if the authority did not answer. Selected is a random time between them.
	Start, End, Selected time.Time
	// RetryAfter is when to ask again; zero for the default.
	RetryAfter time.Duration
}

// Suggested records a renewal window. The time of renewal changes only if the window has moved.
func (v View) Suggested(w Window, now time.Time) {
	c := v.Record.GetCurrent()
	if c == nil {
		return
	}
	wait := 6 * time.Hour
	if w.RetryAfter > 0 {
		wait = min(max(w.RetryAfter, min(time.Minute, v.lifetime()/10)), day)
	}
	c.AskAt = timestamppb.New(now.Add(wait))
	if w.Start.IsZero() || w.Start.Equal(timeOf(c.GetWindowStart())) && w.End.Equal(timeOf(c.GetWindowEnd())) {
		return
	}
	c.WindowStart, c.WindowEnd = timestamppb.New(w.Start), timestamppb.New(w.End)
	// A window may extend to the expiry or beyond, which would leave no time for retries.
	c.RenewAt = timestamppb.New(model.Earlier(w.Selected, timeOf(c.GetNotAfter()).Add(-v.lifetime()/4)))
}

// Outcome says what a failure means for the order.
type Outcome int

// The outcomes of failed attempts.
const (
	// Interrupted orders are continued later: the authority was unreachable or busy.
	Interrupted Outcome = iota
	// Abandoned orders are replaced by new ones, although the host is not at fault.
	Abandoned
	// Rejected means that the authority refused the name, or that its challenge could not be prepared.
	Rejected
	// Invalid means that a validation failed, which the authority counts.
	Invalid
)

// Failure is the result of a failed attempt.
type Failure struct {
	Outcome Outcome
	Text    string
	// Type is the ACME problem type without its namespace, if any.
	Type string
	// RetryAfter is the wait that the authority demanded, if any.
	RetryAfter time.Duration
}

// Failed records a failed attempt.
func (v View) Failed(cause Failure, now time.Time) {
	r := v.Record
	if r.GetFailure() == nil {
		r.Failure = &skepv1.HostCertificate_Failure{First: timestamppb.New(now)}
	}
	f := r.GetFailure()
	f.Count++
	f.Last, f.Text, f.Type, f.Rejected = timestamppb.New(now), Printable(cause.Text), Printable(cause.Type), cause.Outcome >= Rejected
	f.RetryAfter, f.Fallback, r.Retry = nil, false, false
	if cause.RetryAfter > 0 {
		f.RetryAfter = timestamppb.New(now.Add(min(cause.RetryAfter, week)))
	}
	if cause.Outcome == Invalid {
		r.FailedValidations = appendRecent(r.GetFailedValidations(), now, time.Hour)
	}
	if f.GetRejected() {
		v.noteAnswer()
		v.challengeFailed(r.GetOrder().GetChallenge())
	}
	// An order that the authority has not created begins again, so that it counts against the limits when it is sent.
	if cause.Outcome != Interrupted || r.GetOrder().GetUrl() == "" || now.Sub(timeOf(r.GetOrder().GetStarted())) > maxOrderAge {
		r.Order = nil
	}
}

// challengeFailed moves a type of challenge to the end of the line. If another has not been tried and could succeed, it
// follows at once.
func (v View) challengeFailed(challenge string) {
	if challenge == "" {
		return
	}
	f := v.Record.GetFailure()
	others := slices.DeleteFunc(f.GetChallenges(), func(e *skepv1.HostCertificate_ChallengeError) bool {
		return e.GetChallenge() == challenge
	})
	first := len(others) == len(f.GetChallenges())
	f.Challenges = append(others, &skepv1.HostCertificate_ChallengeError{Challenge: challenge, Text: f.GetText()})
	hopeless := f.GetType() == "caa" || f.GetType() == "dns" && !v.hasDNSProvider()
	f.Fallback = first && !hopeless && len(f.GetChallenges()) < len(v.Challenges())
}

// Printable returns text from another server as one line of bounded length.
func Printable(text string) string {
	return fmt.Sprintf("%.500s", strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " "))
}
