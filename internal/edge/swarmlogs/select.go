package swarmlogs

import (
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// kind is a kind of object that has logs. With byPrefix, find also accepts the beginning of an id.
type kind struct {
	name string
	find func(state *store.Snapshot, typed string, byPrefix bool) (Selection, error)
}

func kinds() []kind {
	return []kind{{"service", findService}, {"stack", findStack}, {"task", findTask}, {"node", findNode}}
}

// newSelection finds what a request names: services, stacks, tasks and nodes, or with "of" whichever has the name.
func newSelection(state *store.Snapshot, q url.Values) (Selection, error) {
	var s Selection
	add := func(found Selection) {
		s.Services, s.Tasks, s.Nodes = append(s.Services, found.Services...), append(s.Tasks, found.Tasks...), append(s.Nodes, found.Nodes...)
	}
	for _, k := range kinds() {
		for _, typed := range q[k.name] {
			found, err := k.find(state, typed, true)
			if err != nil {
				return s, err
			}
			if found.empty() {
				return s, model.Errorf(model.NotFound, "there is no %s %s", k.name, typed)
			}
			add(found)
		}
	}
	for _, typed := range q["of"] {
		found, err := findAny(state, typed)
		if err != nil {
			return s, err
		}
		add(found)
	}
	if s.empty() {
		return s, model.Errorf(model.Invalid, "name a service, stack, task or node")
	}
	return s, nil
}

// findAny finds an object of any kind. A name comes before the beginning of an id, which a short name matches by chance.
func findAny(state *store.Snapshot, typed string) (Selection, error) {
	for _, byPrefix := range []bool{false, true} {
		for _, k := range kinds() {
			found, err := k.find(state, typed, byPrefix)
			if err != nil || !found.empty() {
				return found, err
			}
		}
	}
	return Selection{}, model.Errorf(model.NotFound, "there is no service, stack, task or node %s: "+
		"an admin finds the logs of a removed service on its node, with `skep logs --since 24h NODE`", typed)
}

func (s Selection) empty() bool { return len(s.Services)+len(s.Tasks)+len(s.Nodes) == 0 }

// one returns the object that a typed text means: by its id, else by its name, else, with byPrefix, by how its id begins.
func one[T model.Object](what, typed string, byPrefix bool, all func(func(T) bool), named func(T) bool) ([]string, error) {
	var names, begins []string
	for o := range all {
		switch {
		case o.GetId() == typed:
			return []string{typed}, nil
		case named(o):
			names = append(names, o.GetId())
		case byPrefix && strings.HasPrefix(o.GetId(), typed):
			begins = append(begins, o.GetId())
		}
	}
	if len(names) == 0 {
		names = begins
	}
	if len(names) > 1 {
		return nil, model.Errorf(model.Invalid, "%s %s is ambiguous (%d matches found)", what, typed, len(names))
	}
	return names, nil
}

func findService(state *store.Snapshot, typed string, byPrefix bool) (Selection, error) {
	ids, err := one("service", typed, byPrefix, state.Services(), func(s *api.Service) bool { return model.NameOf(s) == typed })
	return Selection{Services: ids}, err
}

func findStack(state *store.Snapshot, typed string, _ bool) (Selection, error) {
	var s Selection
	for service := range state.Services() {
		if stackname.FromLabel(service.GetSpec().GetAnnotations()) == typed {
			s.Services = append(s.Services, service.GetId())
		}
	}
	return s, nil
}

// findTask finds a task also by "service.slot", which are all tasks that the slot has had. The slot of a global
// service is the name of a node.
func findTask(state *store.Snapshot, typed string, byPrefix bool) (Selection, error) {
	var slot []string
	for t := range state.Tasks() {
		if replicaName(state, t) == typed {
			slot = append(slot, t.GetId())
		}
	}
	if len(slot) > 0 {
		slices.Sort(slot)
		return Selection{Tasks: slot}, nil
	}
	ids, err := one("task", typed, byPrefix, state.Tasks(), func(t *api.Task) bool { return model.TaskName(t) == typed })
	return Selection{Tasks: ids}, err
}

func replicaName(state *store.Snapshot, t *api.Task) string {
	if t.GetSlot() != 0 {
		return slotName(t)
	}
	return t.GetServiceAnnotations().GetName() + "." + state.Node(t.GetNodeId()).GetDescription().GetHostname()
}

func findNode(state *store.Snapshot, typed string, byPrefix bool) (Selection, error) {
	ids, err := one("node", typed, byPrefix, state.Nodes(), func(n *api.Node) bool { return n.GetDescription().GetHostname() == typed })
	return Selection{Nodes: ids}, err
}
