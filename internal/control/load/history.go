package load

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
	"github.com/skep-dev/skep/internal/core/store"
)

// HistoryHandler is the name of the tunnels' handler for the week's history.
const HistoryHandler = "usage-history"

// HistoryQuery selects a part of the usage history. The filters that are set must all match.
type HistoryQuery struct {
	// Service and Node are IDs or names, Stack is a name. The service or stack need not exist any more.
	Service, Stack, Node string
	// Since and Until bound the period. A zero Until means now.
	Since, Until time.Time
	// NodesOnly leaves out the replicas and the routes.
	NodesOnly bool
}

// History merges the usage histories of the nodes, within the scope of the calling user. It asks all nodes, because the
// state does not say where a service ran some days ago.
func History(ctx context.Context, whole *store.Snapshot, q HistoryQuery, reach Reach) (*skepv1.UsageHistory, error) {
	seen, err := scope.View(ctx, whole)
	if err != nil {
		return nil, err
	}
	query, err := usagehistory.Period(q.Since, q.Until, time.Now())
	if err != nil {
		return nil, err
	}
	if service := seen.Service(q.Service); service != nil {
		q.Service = model.NameOf(service)
	}
	query.Service, query.Stack, query.NodeOnly = q.Service, q.Stack, q.NodesOnly
	nodes, err := nodesNamed(seen, q.Node)
	if err != nil {
		return nil, err
	}
	answers, failures := askAll[skepv1.UsageHistoryAnswer](ctx, nodes, HistoryHandler, query, reach)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	m := newMerger(seen, query)
	for i, n := range nodes {
		m.addNode(n, answers[i], failures[i])
	}
	history := m.finish()
	if err := m.checkFound(); err != nil {
		return nil, err
	}
	history.Events = m.events(q.Node != "")
	return history, nil
}

// selector decides which services a query may show.
type selector struct {
	state          *store.Snapshot
	service, stack string
	// current has the services that exist, by name.
	current map[string]*api.Service
}

func newSelector(s *store.Snapshot, q *skepv1.UsageHistoryQuery) selector {
	current := map[string]*api.Service{}
	for service := range s.Services() {
		current[model.NameOf(service)] = service
	}
	return selector{state: s, service: q.GetService(), stack: q.GetStack(), current: current}
}

func (s selector) isFiltered() bool { return s.service != "" || s.stack != "" }

// selects reports whether the user asked for a service, and may see it. Scopes hold names, so it need not exist any more.
// The service is "" for a standalone container, and the stack is "" if it was not recorded.
func (s selector) selects(service, stack string) bool {
	if service == "" {
		return !s.state.Scoped() && !s.isFiltered()
	}
	switch current := s.current[service]; {
	case stack != "":
	case current != nil:
		stack = stackname.FromLabel(current.GetSpec().GetAnnotations())
	case stackname.Contains(s.stack, service):
		stack = s.stack
	}
	isAskedFor := (s.service == "" || strings.EqualFold(s.service, service)) && (s.stack == "" || s.stack == stack)
	return isAskedFor && s.state.SeesName(service)
}

// checkFound returns an error if the service or stack of the query neither exists nor has a history.
func (m *merger) checkFound() error {
	if !m.isFiltered() || len(m.replicas)+len(m.routes) > 0 {
		return nil
	}
	for name := range m.current {
		if m.selects(name, "") {
			return nil
		}
	}
	for name := range m.current {
		if stackname.Contains(m.service, name) {
			return model.Errorf(model.NotFound, "service %s not found: for the stack, use --stack %[1]s", m.service)
		}
	}
	if m.service != "" {
		return model.Errorf(model.NotFound, "service %s not found", m.service)
	}
	return model.Errorf(model.NotFound, "stack %s not found", m.stack)
}

// nodesNamed returns the nodes with an ID or a host name, or all nodes for "", ordered by name.
func nodesNamed(s *store.Snapshot, name string) ([]*api.Node, error) {
	var nodes []*api.Node
	for n := range s.Nodes() {
		if name == "" || name == n.GetId() || strings.EqualFold(name, n.GetDescription().GetHostname()) {
			nodes = append(nodes, n)
		}
	}
	if name != "" && len(nodes) == 0 {
		return nil, model.Errorf(model.NotFound, "node %s not found", name)
	}
	slices.SortFunc(nodes, compareNodes)
	return nodes, nil
}
