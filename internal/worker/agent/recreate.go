package agent

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/skep-dev/skep/api"
)

// Secrets and configs exist only in memory, so a container that was prepared before a reboot cannot start after it. Its
// program has not run, so the task gets another container instead of failing.

// discard removes a container that has never started. The task's next step creates another.
func (m *managed) discard(ctx context.Context, id string) error {
	m.log.Info("prepared container has lost its files; recreating it", slog.String("container_id", id))
	s, err := m.storeContainer("") // first, so that a restarted daemon does not report the container as gone
	if err != nil {
		return err
	}
	m.record(s)
	err = m.w.cfg.Engine.Remove(ctx, id, false, true)
	m.discarded = err == nil
	return err
}

// recreate prepares a starting task again.
func (m *managed) recreate(ctx context.Context, task *api.Task) (*api.TaskStatus, error) {
	id, err := m.pullAndCreate(ctx, task)
	if err != nil {
		return nil, err
	}
	return m.storeContainer(id)
}

// storeContainer stores and returns the status of a starting task that has another container; "" means none. A
// restarted daemon needs the ID to find the container and to renew its lease.
func (m *managed) storeContainer(id string) (*api.TaskStatus, error) {
	s := newStatus(m.status(), api.TaskState_STARTING, m.w.cfg.Clock())
	s.RuntimeStatus = &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: id}}
	if err := m.w.db.putStatus(m.id, s); err != nil {
		return nil, fmt.Errorf("store the task's status: %w", err)
	}
	return s, nil
}
