package skepapi

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/swarmlogs"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// maxFilterText bounds the texts of a filter, in bytes.
const maxFilterText = 256

// changeFilter selects audit records. Managers send it to each other.
type changeFilter struct {
	Before    time.Time `json:"before,omitzero"`
	Since     time.Time `json:"since,omitzero"`
	Stack     string    `json:"stack,omitempty"`
	Who       string    `json:"who,omitempty"`
	Text      string    `json:"text,omitempty"`
	Outcome   string    `json:"outcome,omitempty"`
	UsersOnly bool      `json:"users_only,omitempty"`
	// Limited is set for a viewer or an operator, and Stacks is that caller's scope.
	Limited bool     `json:"limited,omitempty"`
	Stacks  []string `json:"stacks,omitempty"`
}

// filterOf returns the filter of a request and its caller.
func filterOf(r *http.Request) (changeFilter, error) {
	query, caller := r.URL.Query(), authz.CallerOf(r.Context())
	f := changeFilter{
		Who: query.Get("who"), Text: query.Get("text"), Outcome: query.Get("outcome"), UsersOnly: httpapi.Bool(r, "users_only"),
		Stack: query.Get("stack"), Limited: !caller.Role.Includes(users.Auditor), Stacks: caller.Scope.Stacks(),
	}
	if text := query.Get("before"); text != "" && f.Before.UnmarshalText([]byte(text)) != nil {
		return f, model.Invalidf("before %q must be a time such as 2026-01-02T15:04:05Z", text)
	}
	since, err := swarmlogs.Moment(query, "since")
	if err != nil {
		return f, err
	}
	if since != nil {
		f.Since = since.AsTime()
	}
	outcomes := []string{audit.Done, audit.Failed, audit.Refused, audit.Unknown, audit.Begun}
	if f.Outcome != "" && !slices.Contains(outcomes, f.Outcome) {
		return f, model.Invalidf("outcome %q must be one of %s", f.Outcome, strings.Join(outcomes, ", "))
	}
	if max(len(f.Who), len(f.Text), len(f.Stack)) > maxFilterText {
		return f, model.Invalidf("who, text and stack must not be longer than %d bytes", maxFilterText)
	}
	return f, nil
}

// empty reports whether the filter selects every record.
func (f changeFilter) empty() bool {
	return f.Before.IsZero() && f.Since.IsZero() && f.Who+f.Text+f.Outcome+f.Stack == "" && !f.UsersOnly && !f.Limited
}

// matcher returns the test of a filter. It reads no field that is hidden from the caller, such as the client's address.
func (a *API) matcher(f changeFilter, whole *store.Snapshot) func(audit.Record) bool {
	who, text, scope := strings.ToLower(f.Who), strings.ToLower(f.Text), users.ScopeIn(whole, f.Stacks)
	written, stack := WrittenKinds(), users.ScopeIn(whole, []string{f.Stack})
	return func(r audit.Record) bool {
		if f.Limited {
			r = limited(r)
		}
		switch {
		case !f.Before.IsZero() && !r.Time.Before(f.Before),
			r.Time.Before(f.Since),
			f.Outcome != "" && r.Outcome != f.Outcome,
			f.UsersOnly && (r.Who == "daemon" || r.Outcome == audit.Begun || r.DryRun && r.Outcome == audit.Done),
			!strings.Contains(strings.ToLower(r.Who), who):
			return false
		}
		name := nameIn(whole, r.Object)
		if f.Limited && !seenBy(scope, written, client.Change{AuditRecord: client.AuditRecord(r), Name: name}) {
			return false
		}
		if f.Stack != "" && !isAbout(stack, r, name) {
			return false
		}
		return text == "" || slices.ContainsFunc(
			[]string{r.What, a.summaryOf(r.What) + " " + cmp.Or(name, r.Object), r.Object, r.Service, r.Change, r.Reason},
			func(field string) bool { return strings.Contains(strings.ToLower(field), text) })
	}
}

// isAbout reports whether a record belongs in the list of a stack. name is that of its object, if that is an ID.
func isAbout(stack users.Scope, r audit.Record, name string) bool {
	repeatsExec := r.What == "POST /exec/{id}/start" && r.Outcome != audit.Refused // its creation has the command
	return !repeatsExec && stack.Holds(cmp.Or(r.Service, name, r.Object)+"_x")     // the suffix includes the stack itself
}

// summaryOf returns an operation as users read it, or "".
func (a *API) summaryOf(what string) string {
	if what == "open link" { // which is not a route
		return "opened the link of"
	}
	return a.Summary(what)
}
