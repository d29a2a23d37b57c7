package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// certificateProblems reports routed hosts that have no valid certificate, or soon will have none.
func certificateProblems(e *evaluation) []*skepv1.Problem {
	if !routes.Settings().Get(e.State).GetEnabled() {
		return nil
	}
	var missing, renewal, expiring, flawed Groups
	for v := range certs.ReadAll(e.State, routes.ServedHostsOf(e.State, e.sites)) {
		c := v.Claim
		e.validUntil = model.Earlier(e.validUntil, e.now.Add(time.Minute)) // certificates expire, and notes count down
		status := v.Status(e.State, e.now)
		add := func(g *Groups, what string) {
			g.Add(fmt.Sprintf(what, c.Host)+": "+strings.Join(status.GetNotes(), "; "), c.Service, time.Time{})
		}
		switch status.GetState() {
		case certs.Waiting, certs.Failed, certs.Expired, certs.Unusable:
			add(&missing, "%s has no valid certificate")
		case certs.RenewalFailed:
			add(&renewal, "the certificate of %s cannot be renewed")
		case certs.Expiring:
			add(&expiring, "%s needs a new certificate")
		case certs.Valid:
			if notes := v.Flaws(); len(notes) > 0 && status.GetSource() == certs.ACME {
				flawed.Add(c.Host+" may be unreachable: "+strings.Join(notes, "; "), c.Service, time.Time{})
			}
		}
	}
	describe := func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep https ls"}
	}
	var account []*skepv1.Problem
	if why := certs.KeyChangeError(e.State); why != "" && !e.State.Scoped() {
		account = withCommand("skep https ls",
			Type{problemcode.CertificateAccount, Soon, OfSwarm}.Plain("the ACME account has not been changed", why))
	}
	return slices.Concat(
		account,
		missing.Problems(Type{problemcode.CertificateMissing, Outage, OfServices}, describe),
		renewal.Problems(Type{problemcode.CertificateRenewalFailed, Soon, OfServices}, describe),
		flawed.Problems(Type{problemcode.CertificateSetup, Impaired, OfServices}, describe),
		expiring.Problems(Type{problemcode.CertificateExpiring, Soon, OfServices}, describe),
	)
}
