package skepapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/tunnel"
)

// Each daemon writes its own audit log, so the swarm's change history is spread over the logs of all managers.

// AuditHandler is the name of the tunnels by which managers read each other's audit logs.
const AuditHandler = "audit"

// auditTimeout is the timeout for fetching one manager's records.
const auditTimeout = 3 * time.Second

type auditRequest struct {
	Tail int `json:"tail"`
}

// AuditServer returns the tunnel handler that serves the audit log in dir to the swarm's managers.
func AuditServer(dir string) tunnel.Handler {
	return func(_ context.Context, c *tunnel.Conn) error {
		var asked auditRequest
		if err := json.NewDecoder(c).Decode(&asked); err != nil {
			return model.Wrap(model.Invalid, err, "read request for the audit log")
		}
		records, err := audit.Read(dir, min(max(asked.Tail, 1), maxAuditTail))
		if err != nil {
			return err
		}
		return json.NewEncoder(c).Encode(records)
	}
}

// changes returns the newest records that the caller may see, the oldest first.
func (a *API) changes(r *http.Request, _ *noBody) (*client.Changes, error) {
	n, err := tailOf(r)
	if err != nil {
		return nil, err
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
			records, err := a.recordsOf(ctx, node, n)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				out.Missing = append(out.Missing, client.MissingLog{Node: name, Reason: missingReason(err)})
				return
			}
			list := make([]client.Change, len(records))
			for i, record := range records {
				list[i] = client.Change{AuditRecord: client.AuditRecord(record), Node: name, Name: nameIn(whole, record.Object)}
			}
			logs = append(logs, list)
		})
	}
	group.Wait()
	if caller := authz.CallerOf(ctx); !caller.Role.Includes(users.Auditor) {
		for i, list := range logs {
			logs[i] = slices.DeleteFunc(list, func(c client.Change) bool { return !seenBy(caller.Scope, c) })
			for j := range logs[i] {
				logs[i][j].From = "" // only admins and auditors may see client addresses
			}
		}
	}
	slices.SortFunc(out.Missing, func(a, b client.MissingLog) int { return cmp.Compare(a.Node, b.Node) })
	out.Records = merge(logs, n)
	return out, nil
}

// recordsOf returns the newest records of one manager.
func (a *API) recordsOf(ctx context.Context, node *api.Node, n int) ([]audit.Record, error) {
	if node.GetId() == a.Membership.Status().NodeID {
		if a.Audit == nil {
			return nil, model.Errorf(model.Unimplemented, "it writes no audit log")
		}
		return audit.Read(a.Audit.Dir(), n)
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
	if err := json.NewEncoder(conn).Encode(auditRequest{Tail: n}); err != nil {
		return nil, err
	}
	var records []audit.Record
	return records, json.NewDecoder(conn).Decode(&records)
}

// missingReason briefly explains why a manager returned no records.
func missingReason(err error) string {
	switch {
	case model.KindOf(err) == model.Unimplemented:
		return "it needs version 0.5.0"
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

// seenBy reports whether a viewer or an operator may see a change: only completed changes to services, secrets,
// configs and networks are visible, limited to the scope if there is one.
func seenBy(scope users.Scope, c client.Change) bool {
	method, pattern, _ := strings.Cut(c.What, " ")
	object := strings.HasPrefix(pattern, "/services/") || strings.HasPrefix(pattern, "/secrets/") || strings.HasPrefix(pattern, "/configs/") ||
		strings.HasPrefix(pattern, "/networks/") || strings.HasPrefix(pattern, "/skep/v1/services/") ||
		strings.HasPrefix(pattern, "/skep/v1/secrets/")
	return object && !strings.HasSuffix(pattern, "/plan") && method != http.MethodGet && c.Outcome == audit.Done &&
		!c.DryRun &&
		c.Object != "" && scope.Holds(cmp.Or(c.Name, c.Object))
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
		if left[first] = left[first][1:]; len(left[first]) == 0 {
			left = slices.Delete(left, first, first+1)
		}
	}
	return out[max(0, len(out)-n):]
}
