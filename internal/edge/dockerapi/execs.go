package dockerapi

import (
	"slices"
	"sync"
)

// maxExecs bounds the execs that a manager tracks; the oldest are evicted.
const maxExecs = 4096

// execs holds a value for each of the recent execs of this manager's clients.
type execs[T any] struct {
	mu     sync.Mutex
	values map[string]T // by exec ID
	order  []string     // the oldest first
}

func (e *execs[T]) add(id string, value T) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, known := e.values[id]; known {
		return
	}
	if e.values == nil {
		e.values = map[string]T{}
	}
	if len(e.order) >= maxExecs {
		delete(e.values, e.order[0])
		e.order = e.order[1:]
	}
	e.values[id] = value
	e.order = append(e.order, id)
}

func (e *execs[T]) find(id string) (T, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	value, ok := e.values[id]
	return value, ok
}

func (e *execs[T]) remove(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.values, id)
	e.order = slices.DeleteFunc(e.order, func(o string) bool { return o == id })
}
