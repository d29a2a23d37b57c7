package txn

import (
	"context"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// FindServiceOrTask finds a service or else a task by id, name or unique id prefix.
func FindServiceOrTask(s *store.Snapshot, typed string) (*api.Service, *api.Task, error) {
	if typed == "" {
		return nil, nil, model.Invalidf("explain needs a target: the id or name of a service or task")
	}
	if service := s.Service(typed); service != nil {
		return service, nil, nil
	}
	if service := s.Service(s.IDByName(model.Services, typed)); service != nil {
		return service, nil, nil
	}
	if t := s.Task(typed); t != nil {
		return nil, t, nil
	}
	var services []*api.Service
	for service := range s.Services() {
		if strings.HasPrefix(service.GetId(), typed) {
			services = append(services, service)
		}
	}
	var tasks []*api.Task
	for t := range s.Tasks() {
		name := model.TaskName(t)
		if strings.HasPrefix(t.GetId(), typed) || name == typed ||
			strings.TrimSuffix(name, "."+t.GetId()) == typed && t.GetDesiredState() <= api.TaskState_COMPLETE {
			tasks = append(tasks, t)
		}
	}
	switch n := len(services) + len(tasks); {
	case n == 0:
		return nil, nil, model.NotFoundError("service or task", typed)
	case n > 1:
		return nil, nil, model.Invalidf("%s is ambiguous (%d matches found)", typed, n)
	case len(services) == 1:
		return services[0], nil, nil
	default:
		return nil, tasks[0], nil
	}
}

// RequireID refuses the empty id of a request.
func RequireID(id string) error {
	if id == "" {
		return model.Invalidf("no object id given")
	}
	return nil
}

// Lookup returns the record of a table that has an id, or NotFound.
func Lookup[T model.Object](s *store.Snapshot, table model.Table, id string) (none T, err error) {
	o, ok := s.Get(table, id).(T)
	if !ok {
		return none, model.NotFoundError(table.String(), id)
	}
	return o, nil
}

// Read is lookup in the newest state, which it returns as well. It refuses an empty id.
func Read[T model.Object](ctx context.Context, state State, table model.Table, id string) (none T, s *store.Snapshot, err error) {
	if err := RequireID(id); err != nil {
		return none, nil, err
	}
	s, err = state.Read(ctx)
	if err != nil {
		return none, nil, err
	}
	found, err := Lookup[T](s, table, id)
	return found, s, err
}
