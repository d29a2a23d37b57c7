package authz

import (
	"net/http"

	"github.com/skep-dev/skep/internal/platform/audit"
)

type recordKey struct{}

// recordOf returns the audit record of an admitted request. Only the handler's goroutine may change it.
func recordOf(r *http.Request) *audit.Record {
	if record, ok := r.Context().Value(recordKey{}).(*audit.Record); ok {
		return record
	}
	return new(audit.Record)
}

// SetObject sets the object of a request's audit record when the path does not name it.
func SetObject(r *http.Request, name string) { recordOf(r).Object = name }

// SetChange sets the summary of what a request changes, such as "role: viewer -> operator". Auditors read it, so it must
// not contain a secret, an environment value or the content of a config.
func SetChange(r *http.Request, summary string) { recordOf(r).Change = summary }

// SetDryRun marks whether a request only previews its change.
func SetDryRun(r *http.Request, dryRun bool) { recordOf(r).DryRun = dryRun }

// SetRefused records a request as refused although its status does not say so, such as a plan with a rejected step.
func SetRefused(r *http.Request, reason string) {
	record := recordOf(r)
	record.Outcome, record.Reason = audit.Refused, reason
}

// objectOf returns what the path or the query of a request names.
func objectOf(r *http.Request) string {
	for _, key := range []string{"id", "name"} {
		if v := r.PathValue(key); v != "" {
			return v
		}
	}
	query := r.URL.Query()
	for _, key := range []string{"name", "fromImage", "target"} {
		if v := query.Get(key); v != "" {
			return v
		}
	}
	return ""
}

func outcomeOf(status int) string {
	switch {
	case status == http.StatusForbidden || status == http.StatusUnauthorized:
		return audit.Refused
	case status >= http.StatusBadRequest:
		return audit.Failed
	default:
		return audit.Done
	}
}
