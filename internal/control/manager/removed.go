package manager

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
)

// removedServices tracks the removed services that still have tasks.
type removedServices struct {
	// names has their lowercase names by ID, and byName their IDs.
	names  map[string]string
	byName map[string][]string
}

func newRemovedServices() *removedServices {
	return &removedServices{names: map[string]string{}, byName: map[string][]string{}}
}

func (r *removedServices) add(id, name string) {
	if _, known := r.names[id]; !known {
		name = strings.ToLower(name)
		r.names[id], r.byName[name] = name, append(r.byName[name], id)
	}
}

func (r *removedServices) forget(id string) {
	name := r.names[id]
	delete(r.names, id)
	r.byName[name] = slices.DeleteFunc(r.byName[name], func(other string) bool { return other == id })
	if len(r.byName[name]) == 0 {
		delete(r.byName, name)
	}
}

func (r *removedServices) ids() iter.Seq[string] { return maps.Keys(r.names) }

// tasks returns the tasks of those that had a name.
func (r *removedServices) tasks(s *store.Snapshot, name string) (list []*api.Task) {
	for _, id := range r.byName[strings.ToLower(name)] {
		list = slices.AppendSeq(list, s.TasksByService(id))
	}
	return list
}
