package certificates

import (
	"cmp"
	"crypto/x509"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/core/https/certs"
)

// failureError is an error whose consequences are known.
type failureError certs.Failure

func (f *failureError) Error() string { return f.Text }

func problemFailure(outcome certs.Outcome, p acme.Problem) *failureError {
	return &failureError{
		Outcome: outcome, Text: "the authority reports: " + describe(p), Type: strings.TrimPrefix(p.Type, acme.ProblemTypeNamespace),
	}
}

// classify decides what an error of an attempt means for the order.
func classify(err error) certs.Failure {
	if f, ok := errors.AsType[*failureError](err); ok {
		return certs.Failure(*f)
	}
	p, ok := errors.AsType[acme.Problem](err)
	outcome := certs.Rejected
	switch {
	case !ok:
		return certs.Failure{Outcome: certs.Interrupted, Text: "the order was interrupted: " + describe(err)}
	case p.Status >= http.StatusInternalServerError, p.Type == acme.ProblemTypeBadNonce, p.Type == acme.ProblemTypeRateLimited:
		outcome = certs.Interrupted
	case p.Status == http.StatusNotFound, p.Type == acme.ProblemTypeAccountDoesNotExist, p.Type == acme.ProblemTypeMalformed:
		outcome = certs.Abandoned
	}
	return certs.Failure(*problemFailure(outcome, p))
}

// refusesReplacement reports whether an order may have been refused for the certificate that it replaces: one that an
// abandoned order has named, or that belongs to a previous account.
func refusesReplacement(err error) bool {
	p, ok := errors.AsType[acme.Problem](err)
	unrelated := []string{acme.ProblemTypeRateLimited, acme.ProblemTypeBadNonce, acme.ProblemTypeAccountDoesNotExist}
	return ok && !slices.Contains(unrelated, p.Type) && (p.Status < http.StatusInternalServerError || strings.Contains(p.Detail, "replace"))
}

// describe returns the authority's own words for a problem, and other errors without the URLs of the requests.
func describe(err error) string {
	if p, ok := errors.AsType[acme.Problem](err); ok {
		text := cmp.Or(p.Detail, p.Title, p.Type)
		for _, sub := range p.Subproblems {
			if !strings.Contains(text, sub.Detail) {
				text += "; " + sub.Detail
			}
		}
		return text
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return err.Error() + "; pass the root of a private authority to `skep https enable --acme-root`"
	}
	return err.Error()
}
