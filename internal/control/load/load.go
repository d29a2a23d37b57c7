// Package load collects the resource usage of nodes and their containers on behalf of a user.
//
// It is stateless: each call queries the relevant nodes concurrently and reports those that have no metrics.
// The response omits whatever is outside the user's scope. Package worker/load takes the measurements, and
// worker/usagelog keeps a week of them.
package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// Handler is the name of the tunnels' handler.
	Handler = "load"
	// Since is the first version of Skep whose nodes collect usage metrics.
	Since = "0.5.0"
	// Hour is the number of ten-second samples in an hour.
	Hour = 360

	// responseTimeout is the timeout for querying one node.
	responseTimeout = 5 * time.Second
	// atOnce bounds the nodes that are asked at the same time.
	atOnce = 32
	// maxAnswer limits the size of a node's response: enough for an hour of samples from thousands of containers.
	maxAnswer = 64 << 20
)

// Reach opens a connection to the named handler on a node, as tunnel.Open does.
type Reach func(ctx context.Context, nodeID, name string) (net.Conn, error)

// Query selects whose load to report. The filters that are set must all match; the zero value selects everything.
type Query struct {
	// Service and Node are ids or names, Stack is a name.
	Service, Stack, Node string
	// Hour requests the series for the last hour and per-service sums, instead of only the latest sample.
	Hour bool
	// NodesOnly leaves out the tasks.
	NodesOnly bool
}

// Ask queries the nodes of a swarm, within the scope of the calling user.
func Ask(ctx context.Context, whole *store.Snapshot, q Query, reach Reach) (*skepv1.LoadResponse, error) {
	seen, err := scope.View(ctx, whole)
	if err != nil {
		return nil, err
	}
	a, err := newAsking(seen, q)
	if err != nil {
		return nil, err
	}
	answers, failures := askAll[skepv1.LoadAnswer](ctx, a.nodes, Handler, a.query, reach)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return a.response(answers, failures), nil
}

// message is a pointer to the protocol buffer M.
type message[M any] interface {
	*M
	proto.Message
}

// askAll sends a query to a handler on some nodes. For each node it returns an answer or an error.
func askAll[M any, P message[M]](ctx context.Context, nodes []*api.Node, handler string, q proto.Message, reach Reach) ([]P, []error) {
	answers := make([]P, len(nodes))
	failures := make([]error, len(nodes))
	slots := make(chan struct{}, atOnce)
	var all sync.WaitGroup
	for i, n := range nodes {
		if n.GetStatus().GetState() == api.NodeStatus_DOWN {
			failures[i] = model.Errorf(model.Unavailable, "node %s is down", model.NodeName(n))
			continue
		}
		all.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			answers[i] = new(M)
			failures[i] = ask(ctx, n, handler, q, answers[i], reach)
		})
	}
	all.Wait()
	return answers, failures
}

// ask asks one node.
func ask(ctx context.Context, n *api.Node, handler string, q, answer proto.Message, reach Reach) error {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	err := Exchange(ctx, reach, n.GetId(), handler, q, answer)
	switch {
	case err == nil:
		return nil
	case model.KindOf(err) == model.Unimplemented && model.Foreign(n.GetDescription()):
		return model.Errorf(model.Unimplemented, "node %s runs Docker Engine, which reports no usage metrics", model.NodeName(n))
	case model.KindOf(err) == model.Unimplemented:
		return feature.Lacks(n)
	case errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil:
		return model.Errorf(model.Unavailable, "node %s does not answer", model.NodeName(n))
	default:
		return err
	}
}

// Exchange sends a query to a handler on a node, and reads its response into answer.
func Exchange(ctx context.Context, reach Reach, nodeID, handler string, q, answer proto.Message) error {
	question, err := proto.Marshal(q)
	if err != nil {
		return fmt.Errorf("ask node %s about load: %w", nodeID, err)
	}
	c, err := reach(ctx, nodeID, handler)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the response was read or is no longer needed
	if _, err := c.Write(question); err != nil {
		return fmt.Errorf("ask node %s about load: %w", nodeID, err)
	}
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		if err := half.CloseWrite(); err != nil {
			return fmt.Errorf("ask node %s about load: %w", nodeID, err)
		}
	}
	data, err := io.ReadAll(io.LimitReader(c, maxAnswer))
	if err != nil {
		return err
	}
	if err := proto.Unmarshal(data, answer); err != nil {
		return fmt.Errorf("read the load of node %s: %w", nodeID, err)
	}
	return nil
}

// asking is the state of one query.
type asking struct {
	state *store.Snapshot
	hour  bool
	nodes []*api.Node // by name
	query *skepv1.LoadQuery
	// services are the selected services; nil means all.
	services map[string]bool
	// others is set if the response may include containers that are not tasks.
	others bool
}

func newAsking(s *store.Snapshot, q Query) (*asking, error) {
	a := &asking{state: s, hour: q.Hour, query: &skepv1.LoadQuery{Figures: 1}}
	if q.Hour {
		a.query.Figures = Hour
	}
	if err := a.choose(q); err != nil {
		return nil, err
	}
	// A user with a limited scope does not see standalone containers.
	whole := s == s.Whole()
	a.others = whole && a.services == nil
	if !whole && a.services == nil {
		a.services = map[string]bool{}
		for service := range s.Services() {
			a.services[service.GetId()] = true
		}
	}
	for id := range a.services {
		a.query.ServiceIds = append(a.query.ServiceIds, id)
	}
	if q.NodesOnly || a.services != nil && len(a.services) == 0 {
		a.query.ServiceIds = []string{"none"} // an empty list means all
	}
	slices.Sort(a.query.ServiceIds)
	return a, nil
}

func compareNodes(x, y *api.Node) int {
	return cmp.Or(cmp.Compare(model.NodeName(x), model.NodeName(y)), cmp.Compare(x.GetId(), y.GetId()))
}

// choose finds the services and nodes that a query selects.
func (a *asking) choose(q Query) error {
	for s := range a.state.Services() {
		name, stack := s.GetSpec().GetAnnotations().GetName(), stackname.FromLabel(s.GetSpec().GetAnnotations())
		if (q.Service == "" || q.Service == s.GetId() || strings.EqualFold(q.Service, name)) &&
			(q.Stack == "" || q.Stack == stack) && (q.Service != "" || q.Stack != "") {
			if a.services == nil {
				a.services = map[string]bool{}
			}
			a.services[s.GetId()] = true
		}
	}
	switch {
	case a.services != nil || q.Service == "" && q.Stack == "":
	case q.Service != "":
		return model.Errorf(model.NotFound, "service %s not found", q.Service)
	default:
		return model.Errorf(model.NotFound, "stack %s not found", q.Stack)
	}
	nodes, err := nodesNamed(a.state, q.Node)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if a.services == nil || a.has(n) {
			a.nodes = append(a.nodes, n)
		} else if q.Node != "" {
			return model.Errorf(model.NotFound, "node %s has none of these tasks", q.Node)
		}
	}
	return nil
}

// has reports whether a node has or had tasks of the chosen services.
func (a *asking) has(n *api.Node) bool {
	for t := range a.state.TasksByNode(n.GetId()) {
		if a.services[t.GetServiceId()] {
			return true
		}
	}
	return false
}
