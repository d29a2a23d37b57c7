package skepapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// Each daemon writes its own audit log, so the swarm's change history is spread over the logs of all managers.

// AuditHandler is the name of the tunnels by which managers read each other's audit logs.
const AuditHandler = "audit"

// auditTimeout is the timeout for fetching one manager's records. It allows for decoding a full log.
const auditTimeout = 5 * time.Second

type auditRequest struct {
	// Tail is the number of newest records to return if there is no Filter.
	Tail int `json:"tail"`
	// Filter asks for a page of Matches records instead.
	Filter  *changeFilter `json:"filter,omitempty"`
	Matches int           `json:"matches,omitempty"`
}

// ServeAudit is the tunnel handler that serves this daemon's audit log to the swarm's managers.
func (a *API) ServeAudit(ctx context.Context, c io.ReadWriter) error {
	var asked auditRequest
	if err := json.NewDecoder(c).Decode(&asked); err != nil {
		return model.Wrap(model.Invalid, err, "read request for the audit log")
	}
	records, err := a.ownRecords(ctx, asked)
	if err != nil {
		return err
	}
	return json.NewEncoder(c).Encode(records)
}

// ownRecords answers a request from this daemon's log.
func (a *API) ownRecords(ctx context.Context, asked auditRequest) ([]audit.Record, error) {
	if a.Audit == nil {
		return nil, model.Errorf(model.Unimplemented, "it writes no audit log")
	}
	if asked.Filter == nil {
		return audit.Read(a.Audit.Dir(), min(max(asked.Tail, 1), maxAuditTail))
	}
	cursor, err := a.Manager.Follow()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	n := min(max(asked.Matches, 1), maxAuditTail)
	return audit.Search(ctx, a.Audit.Dir(), n, asked.Filter.Before, a.matcher(*asked.Filter, cursor.Snapshot()))
}

// changes returns the newest records that the caller may see, the oldest first.
func (a *API) changes(r *http.Request, _ *noBody) (*client.Changes, error) {
	n, err := tailOf(r)
	if err != nil {
		return nil, err
	}
	filter, err := filterOf(r)
	if err != nil {
		return nil, err
	}
	asked := auditRequest{Tail: n}
	if !filter.empty() {
		asked = auditRequest{Filter: &filter, Matches: n}
	}
	ctx := r.Context()
	cursor, err := a.Manager.Follow()
	if err != nil {
		return nil, err
	}
	whole := cursor.Snapshot()
	var (
		mu    sync.Mutex
		group sync.WaitGroup
		logs  [][]client.Change
		out   = &client.Changes{Missing: []client.MissingLog{}}
	)
	for node := range whole.Nodes() {
		if node.GetRole() != api.NodeRole_MANAGER {
			continue
		}
		group.Go(func() {
			name := cmp.Or(node.GetDescription().GetHostname(), node.GetId())
			records, err := a.recordsOf(ctx, node, asked)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				out.Missing = append(out.Missing, client.MissingLog{Node: name, Reason: missingReason(err)})
				return
			}
			list := make([]client.Change, len(records))
			for i, record := range records {
				record = withoutToken(record)
				list[i] = client.Change{AuditRecord: client.AuditRecord(record), Node: name, Name: nameIn(whole, record.Object)}
			}
			logs = append(logs, list)
		})
	}
	group.Wait()
	slices.SortFunc(out.Missing, func(a, b client.MissingLog) int { return cmp.Compare(a.Node, b.Node) })
	if filter.empty() {
		out.Records = merge(logs, n)
	} else {
		out.Records = page(logs, n, filter, a.matcher(filter, whole))
	}
	return out, nil
}

// page returns the newest n records of logs that match, ordered by time.
func page(logs [][]client.Change, n int, filter changeFilter, match func(audit.Record) bool) []client.Change {
	list := []client.Change{}
	for _, c := range slices.Concat(logs...) {
		if !match(audit.Record(c.AuditRecord)) {
			continue
		}
		if filter.Limited {
			c.AuditRecord = client.AuditRecord(limited(audit.Record(c.AuditRecord)))
		}
		list = append(list, c)
	}
	slices.SortFunc(list, func(a, b client.Change) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Seq, b.Seq))
	})
	return audit.Page(list, n, func(c client.Change) time.Time { return c.Time })
}

// recordsOf returns the answer of one manager.
func (a *API) recordsOf(ctx context.Context, node *api.Node, asked auditRequest) ([]audit.Record, error) {
	if node.GetId() == a.Membership.Status().NodeID {
		return a.ownRecords(ctx, asked)
	}
	if node.GetStatus().GetState() == api.NodeStatus_DOWN {
		return nil, model.Errorf(model.Unavailable, "it is down")
	}
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	conn, err := a.Manager.Reach(ctx, node.GetId(), AuditHandler)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // all was read
	if err := json.NewEncoder(conn).Encode(asked); err != nil {
		return nil, err
	}
	var records []audit.Record
	return records, json.NewDecoder(conn).Decode(&records)
}

// missingReason briefly explains why a manager returned no records.
func missingReason(err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Sprintf("it did not answer within %s", auditTimeout)
	}
	return err.Error()
}

// nameIn returns the name of the object with an id, "" for other texts.
func nameIn(s *store.Snapshot, id string) string {
	for _, table := range []model.Table{model.Services, model.Secrets, model.Configs, model.Networks} {
		if o := s.Get(table, id); o != nil {
			return model.NameOf(o)
		}
	}
	if n := s.Node(id); n != nil {
		return n.GetDescription().GetHostname()
	}
	return ""
}

// merge returns the newest n records of logs in chronological order. Records from one log keep their relative
// order even if that node's clock jumped.
func merge(logs [][]client.Change, n int) []client.Change {
	left := slices.DeleteFunc(slices.Clone(logs), func(l []client.Change) bool { return len(l) == 0 })
	slices.SortFunc(left, func(a, b []client.Change) int { return cmp.Compare(a[0].Node, b[0].Node) })
	out := []client.Change{}
	for len(left) > 0 {
		first := 0
		for i, l := range left {
			if l[0].Time.Before(left[first][0].Time) {
				first = i
			}
		}
		out = append(out, left[first][0])
		left[first] = left[first][1:]
		if len(left[first]) == 0 {
			left = slices.Delete(left, first, first+1)
		}
	}
	return out[max(0, len(out)-n):]
}
