package certs

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// The states of certificates that need no attention.
const (
	Valid    = "valid"
	Ordering = "ordering" // no certificate yet, and nothing has failed
	Renewing = "renewing"
)

// The states in which clients get no valid certificate.
const (
	Waiting  = "waiting" // for DNS, a limit or a setting
	Failed   = "failed"
	Expired  = "expired"
	Unusable = "unusable" // the secret is missing or invalid
)

// The states of certificates that are valid, but will expire unless something changes.
const (
	RenewalFailed = "renewal failed"
	Expiring      = "expiring"
)

// Status describes the certificate of a claim at a time by the leader's clock. It reads regardless of the snapshot's
// scope, and mentions no other host.
func Status(s *store.Snapshot, c routes.ServedHost, now time.Time) *skepv1.CertificateStatus {
	return Read(s, c).Status(s, now)
}

// Status is like the function Status, for the snapshot of the view.
func (v View) Status(s *store.Snapshot, now time.Time) *skepv1.CertificateStatus {
	c := v.Claim
	if c.Own != "" {
		return ownStatus(c, routes.UIHost(s), now)
	}
	current := v.Record.GetCurrent()
	out := &skepv1.CertificateStatus{Host: c.Host, Source: Source(v.Settings, c), NotAfter: current.GetNotAfter()}
	var failed bool
	var notes []string
	if out.GetSource() == ACME {
		now = now.Add(v.Account.GetClockOffset().AsDuration())
		if v.due(now) {
			failed, notes = v.obstacles(s, now)
		}
	}
	switch expiry := timeOf(current.GetNotAfter()); {
	case current == nil && failed:
		out.State = Failed
	case current == nil && len(notes) > 0:
		out.State = Waiting
	case current == nil:
		out.State, notes = Ordering, []string{"the first certificate is being obtained"}
	case !expiry.After(now):
		out.State, notes = Expired, slices.Insert(notes, 0, "the certificate expired on "+date(expiry))
	case failed || len(notes) > 0 && !v.regularFrom().After(now):
		out.State, notes = RenewalFailed, append(notes, "the current certificate is valid until "+date(expiry))
	case v.due(now):
		out.State, notes = Renewing, append(notes, "the current certificate is served until the new one is issued")
	default:
		out.State, notes = Valid, []string{"the certificate will be renewed " + in(timeOf(current.GetRenewAt()), now)}
	}
	if current.GetIssuer() == Local && out.GetSource() == Local {
		notes = append(notes, "it is from the swarm's local authority: clients must trust the output of `skep https root`")
	}
	out.Notes = append(notes, v.Flaws()...)
	return out
}

// Flaws describes what can keep clients from a host although its certificate is valid.
func (v View) Flaws() []string {
	var notes []string
	if v.Record.GetCurrent().GetIssuer() == Staging {
		notes = append(notes, "its certificate is from the staging authority, which clients do not trust: "+
			"run `skep https enable --acme "+LetsEncrypt+"`")
	}
	if txt := v.Record.GetTxt(); txt.GetError() != "" && v.Record.GetCurrent() != nil {
		notes = append(notes, fmt.Sprintf("the record %s is left from a challenge, and hides any wildcard DNS record from the name; "+
			"the leader keeps trying to remove it: %s", txt.GetName(), txt.GetError()))
	}
	return notes
}

// obstacles describes what keeps a certificate that is due from being issued, and reports whether it is a failure.
func (v View) obstacles(s *store.Snapshot, now time.Time) (failed bool, notes []string) {
	f, h := v.Record.GetFailure(), v.hold(now)
	switch {
	case h.never:
		return false, []string{h.reason}
	case v.Account.GetError() != "" && v.Account.GetDirectory() == v.Settings.GetDirectory() && (f == nil || !v.registered()):
		return true, []string{
			v.Account.GetError(), "the leader keeps trying: check that managers can reach the authority, and the settings of `skep https enable`",
		}
	case f != nil && (!f.GetFallback() || h.active(now)):
		failed, notes = true, v.failureNotes(s)
	}
	if !h.active(now) {
		if failed {
			notes = append(notes, "another attempt is in progress")
		}
		return failed, notes
	}
	if h.reason != "" {
		notes = append(notes, h.reason)
	}
	next := "next try " + in(h.until, now)
	retry := v
	retry.Record = proto.CloneOf(v.Record)
	retry.Record.Retry = true
	if !retry.hold(now).active(now) {
		next += ", or sooner with `skep https renew " + quoted(v.Claim.Host) + "`"
		if v.pollInterval(now) > 0 {
			next += " or if DNS changes"
		}
	}
	return failed, append(notes, next)
}

// failureNotes returns the errors of the last attempts, and advice.
func (v View) failureNotes(s *store.Snapshot) []string {
	f := v.Record.GetFailure()
	var notes []string
	said := false
	for _, e := range f.GetChallenges() {
		notes, said = append(notes, e.GetChallenge()+": "+e.GetText()), e.GetText() == f.GetText()
	}
	if !said {
		notes = append(notes, f.GetText())
	}
	if !f.GetRejected() {
		return notes
	}
	if domain := v.Record.GetLookup().GetCaaDomain(); domain != "" {
		notes = append(notes, "the CAA records of "+domain+" do not allow this authority: add it there")
	}
	if !slices.ContainsFunc(f.GetChallenges(), func(e *skepv1.HostCertificate_ChallengeError) bool { return e.GetChallenge() != DNS01 }) {
		return notes
	}
	if advice := v.proxyAdvice(); advice != "" {
		return append(notes, advice)
	}
	return append(notes, v.addressAdvice(s))
}

// proxyTLSFailure matches an authority's report of status 525 or 526, with which proxies such as Cloudflare's report a
// failed handshake with the origin, or a certificate that they do not accept.
var proxyTLSFailure = regexp.MustCompile(`(: |returned |status code )52[56]\b`)

// proxyAdvice returns "" unless the HTTP-01 challenge has failed at a proxy in front of the routers.
func (v View) proxyAdvice() string {
	for _, e := range v.Record.GetFailure().GetChallenges() {
		if e.GetChallenge() != HTTP01 || !proxyTLSFailure.MatchString(e.GetText()) {
			continue
		}
		advice := "a proxy such as Cloudflare's redirects the challenge to HTTPS, and demands a valid certificate for that: " +
			"exempt /.well-known/acme-challenge/ from its redirect, let it accept any certificate until this one is issued, "
		if v.Claim.UI {
			return advice + "or use DNS-01"
		}
		return advice + "use DNS-01, or supply its origin certificate with the label " + routes.CertificateLabel
	}
	return ""
}

// addressAdvice compares the host's addresses with those of the routing nodes. It only advises: behind NAT or a load
// balancer they differ, and a node may have addresses that the swarm does not know.
func (v View) addressAdvice(s *store.Snapshot) string {
	settings, lookup := routes.Settings().Get(s), v.Record.GetLookup()
	if lookup.GetUnresolvedSince() != nil {
		if v.Claim.UI {
			return "the name does not resolve: create an A or AAAA record with the address of each manager"
		}
		return "the name does not resolve: create an A or AAAA record with the address of a node"
	}
	foreign, routing := slices.Clone(lookup.GetAddresses()), routes.Routing(settings)
	for n := range s.Nodes() {
		if routing(n) {
			foreign = slices.DeleteFunc(foreign, func(a string) bool { return a == n.GetStatus().GetAddr() })
		}
	}
	isV4 := func(address string) bool {
		a, _ := netip.ParseAddr(address) // stored by the leader
		return a.Is4()
	}
	switch list := strings.Join(foreign, ", "); {
	case len(foreign) == 0 && (settings.GetHttpPort() != 80 || settings.GetHttpsPort() != 443):
		return fmt.Sprintf("authorities connect to port 80 or 443: forward them to the router's ports %d and %d",
			settings.GetHttpPort(), settings.GetHttpsPort())
	case len(foreign) == 0:
		return "check that the authority can reach port 80 or 443 of the nodes; `skep net check` tests their own firewalls"
	case !slices.ContainsFunc(foreign, isV4) && slices.ContainsFunc(lookup.GetAddresses(), isV4):
		return "authorities prefer IPv6, and no routing node is known by the address " + list + ": remove the AAAA record if it is stale"
	default:
		return "no routing node is known by the address " + list + ": if it is a node's public address, allow or forward " +
			"ports 80 and 443 in the provider's firewall, security group or router; if it is a proxy's, let that pass " +
			"/.well-known/acme-challenge/ to the nodes; otherwise correct the DNS record"
	}
}

func ownStatus(c routes.ServedHost, ui string, now time.Time) *skepv1.CertificateStatus {
	out := &skepv1.CertificateStatus{Host: c.Host, Source: Secret, State: Unusable}
	if c.Secret == nil {
		out.Notes = []string{"secret " + c.Own + " does not exist: create it, or remove the label skep.https.certificate"}
		return out
	}
	replace := "replace it with `skep secret rotate " + model.NameOf(c.Secret) + " < FILE`"
	b, err := parseBundle(c.Secret.GetSpec().GetData())
	if err == nil {
		err = b.check(c.Host)
	}
	if err == nil && b.coversUI(ui) {
		err = errCoversUI(ui)
	}
	if err != nil {
		out.Notes = []string{fmt.Sprintf("secret %s: %v", c.Own, err), replace}
		return out
	}
	from, until := b.leaf.NotBefore, b.leaf.NotAfter
	out.NotAfter = timestamppb.New(until)
	switch name := "the certificate in secret " + c.Own; {
	case !until.After(now):
		out.State, out.Notes = Expired, []string{name + " expired on " + date(until), replace}
	case from.After(now):
		out.Notes = []string{name + " is not valid before " + date(from), replace}
	case until.Sub(now) <= until.Sub(from)/5 && until.Sub(now) < 10*365*day: // Sub saturates for certificates that never expire
		out.State, out.Notes = Expiring, []string{name + " expires on " + date(until), replace}
	default:
		out.State, out.Notes = Valid, []string{name + " is not renewed by Skep"}
	}
	return out
}

func date(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

// in describes a future time, as in "in 9 minutes".
func in(t, now time.Time) string {
	return "in " + strings.ToLower(units.HumanDuration(max(t.Sub(now), time.Second)))
}

// quoted returns a host as it is typed in a shell.
func quoted(host string) string {
	if routes.Wildcard(host) {
		return "'" + host + "'"
	}
	return host
}
