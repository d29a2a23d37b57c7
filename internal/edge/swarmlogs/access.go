package swarmlogs

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// onlyAccessLogs replaces a selection by the access logs of its services.
func (s Selection) onlyAccessLogs(state *store.Snapshot) (Selection, error) {
	if len(s.Tasks)+len(s.Nodes) > 0 {
		return s, model.Errorf(model.Invalid, "access logs are kept by service: name a service or a stack, not a task or a node")
	}
	first := state.Service(s.Services[0]).GetSpec().GetAnnotations().GetName()
	ids := s.routedServices(state)
	if len(ids) == 0 {
		return s, model.Errorf(model.Precondition, "service %s has no access log, because it has no route: add the label %s", first, routes.Label)
	}
	return Selection{AccessLogs: ids}, nil
}

// routedServices returns the IDs of the selected services that have access logs.
func (s Selection) routedServices(state *store.Snapshot) []string {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(s.Services))), func(id string) bool {
		return state.Service(id).GetSpec().GetAnnotations().GetLabels()[routes.Label] == ""
	})
}

// accessQuery returns what to ask a node that runs a router for.
func (r *reading) accessQuery() *skepv1.LogQuery {
	q := proto.CloneOf(r.query)
	q.Https, q.Archived, q.ServiceIds = true, false, slices.Clone(r.selection.AccessLogs)
	return q
}

// isAccessLine reports whether a line is from an access log, for which a node sends the service's ID as the task's.
func isAccessLine(l *skepv1.LogLine) bool { return l.GetTaskId() == l.GetServiceId() }

// routingNodes returns the IDs of the nodes that run a router.
func routingNodes(state *store.Snapshot) []string {
	var ids []string
	routing := routes.Routing(routes.Settings().Get(state))
	for n := range state.Nodes() {
		if routing(n) {
			ids = append(ids, n.GetId())
		}
	}
	return ids
}

// accessLine converts a line of an access log, which belongs to a service and a node instead of a task.
func (n *names) accessLine(l *skepv1.LogLine) client.LogLine {
	key := l.GetServiceId() + "@" + l.GetNodeId()
	name, ok := n.tasks[key]
	if !ok {
		name.node = n.node(l.GetNodeId())
		if cursor, err := n.reader.manager.Follow(); err == nil {
			name.service = cursor.Snapshot().Service(l.GetServiceId()).GetSpec().GetAnnotations().GetName()
		}
		name.service = cmp.Or(name.service, l.GetServiceId())
		n.tasks[key] = name
	}
	return client.LogLine{
		Time: l.GetTime().AsTime().Format(time.RFC3339Nano), Service: name.service, Task: name.service, Node: name.node,
		Stream: client.AccessStream, Line: strings.TrimSuffix(string(l.GetData()), "\n"), Context: l.GetBeside(),
		Position: l.GetFile() + "." + strconv.FormatInt(l.GetOffset(), 36),
	}
}
