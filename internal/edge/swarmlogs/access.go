package swarmlogs

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// routed narrows a selection to the services that have access logs.
func (s Selection) routed(state *store.Snapshot) (Selection, error) {
	if len(s.Tasks)+len(s.Nodes) > 0 {
		return s, model.Errorf(model.Invalid, "access logs are kept by service: name a service or a stack, not a task or a node")
	}
	first := state.Service(s.Services[0]).GetSpec().GetAnnotations().GetName()
	ids := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(s.Services))), func(id string) bool {
		return state.Service(id).GetSpec().GetAnnotations().GetLabels()[routes.Label] == ""
	})
	if len(ids) == 0 {
		return s, model.Errorf(model.Precondition, "service %s has no access log, because it has no route: add the label %s", first, routes.Label)
	}
	return Selection{Services: ids}, nil
}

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
