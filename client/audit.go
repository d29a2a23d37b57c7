package client

import (
	"context"
	"time"
)

// AuditRecord describes one call to a daemon. It never contains the request or response body.
type AuditRecord struct {
	// Seq counts the records of a log from 1.
	Seq  uint64    `json:"seq"`
	Time time.Time `json:"time"`
	// Who identifies the caller: the names in its certificate, or the peer process of a local socket.
	Who  string `json:"who"`
	Role string `json:"role,omitempty"`
	// From is the caller's address.
	From string `json:"from,omitempty"`
	// What is the HTTP method and route, or the RPC name.
	What string `json:"what"`
	// Object is the target of the call.
	Object string `json:"object,omitempty"`
	// Service is the service of the container that the call is about.
	Service string `json:"service,omitempty"`
	// Change summarizes what the call changes, or the command of an exec. It has no secrets and no environment values.
	Change string `json:"change,omitempty"`
	// DryRun marks a call that only previewed its change.
	DryRun  bool   `json:"dry_run,omitempty"`
	Outcome string `json:"outcome"`
	// Status is the HTTP status of the response, if any.
	Status int `json:"status,omitempty"`
	// Reason is why a call was refused.
	Reason string `json:"reason,omitempty"`
	// Skipped counts the calls before this one that are not in the log.
	Skipped uint64 `json:"skipped,omitempty"`
	// Prev is the hash of the previous record, in hex; zeros for the first.
	Prev string `json:"prev"`
}

// Audit returns the newest records of the daemon's audit log, the oldest first. A tail of 0 means 100.
func (c *Client) Audit(ctx context.Context, tail int) ([]AuditRecord, error) {
	return callList[AuditRecord](ctx, c, get("/audit", params(map[string]any{"tail": tail})))
}

// Changes is the merged audit logs of all managers, in chronological order.
type Changes struct {
	Records []Change `json:"records"`
	// Missing lists the managers whose records could not be read.
	Missing []MissingLog `json:"silent"`
}

// Change is an audit record with the node whose daemon wrote it.
type Change struct {
	AuditRecord

	Node string `json:"node"`
	// Name is the object's name, if the record refers to it by ID.
	Name string `json:"name,omitempty"`
}

// MissingLog is a manager that did not send its audit records.
type MissingLog struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}

// Changes returns the newest audit records of all managers. A tail of 0 means 100. Callers who are not admins get only
// the changes to services, secrets, configs and networks in their scope, and the entries into its tasks.
func (c *Client) Changes(ctx context.Context, tail int) (*Changes, error) {
	return call[Changes](ctx, c, get("/changes", params(map[string]any{"tail": tail})))
}

// ChangesOptions select audit records. The zero value selects the newest 100.
type ChangesOptions struct {
	// Tail is the size of the page; 0 means 100. A page is longer if more records have the time of its oldest one.
	Tail int
	// Before selects older records. For the next page, pass the time of the first record of this one.
	Before time.Time
	// Since selects newer records: an RFC 3339 time or seconds since 1970.
	Since string
	// Stack selects the records about a stack, its objects and its tasks.
	Stack string
	// Who and Text are substrings, and ignore case. Text is searched in the operation, its summary, the ID and name of
	// the object, the change and the reason.
	Who, Text string
	// Outcome is done, failed, refused, unknown or begun.
	Outcome string
	// UsersOnly omits the records of the daemon itself, those with the outcome begun, and dry runs that succeeded.
	UsersOnly bool
}

// SearchChanges is like Changes, but searches all records that the managers retain, and orders them by time.
func (c *Client) SearchChanges(ctx context.Context, o ChangesOptions) (*Changes, error) {
	if o.Before.IsZero() {
		o.Before = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC) // so that the first page is ordered like the others
	}
	return call[Changes](ctx, c, get("/changes", params(map[string]any{
		"tail": o.Tail, "before": o.Before.UTC().Format(time.RFC3339Nano), "who": o.Who, "text": o.Text, "outcome": o.Outcome,
		"users_only": o.UsersOnly, "since": o.Since, "stack": o.Stack,
	})))
}
