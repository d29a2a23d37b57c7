package dispatcher

import (
	"crypto/rand"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/store"
)

// logged counts the tasks of a message that have credentials.
func logged(m *api.AssignmentsMessage) (n int) {
	for _, c := range m.GetChanges() {
		if c.GetAssignment().GetTask().GetSpec().GetContainer().GetPullOptions().GetRegistryAuth() != "" {
			n++
		}
	}
	return n
}

// TestCredentialsForNodesThatPull: a node gets the swarm's credentials for a registry with a task whose image
// is there and not yet here, and no other node does. Tasks that wait get new ones.
func TestCredentialsForNodesThatPull(t *testing.T) {
	private := func(c *api.ContainerSpec) { c.Image = "registry.test/app" }
	inTerm(t, func(r *rig) {
		login := func(password string) {
			r.update(func(tx *store.Tx) error {
				return logins.Put(tx, rand.Reader, &skepv1.RegistryLogin{Registry: "registry.test", Username: "bee", Password: password})
			})
		}
		_, first := r.register("n1")
		_, second := r.register("n2")
		with, without := r.assignments("n1", first), r.assignments("n2", second)
		if n := logged(with.next()) + logged(without.next()); n != 0 {
			t.Errorf("%d tasks with credentials that were never set", n)
		}
		login("honey")
		if n := logged(with.next()); n != 1 {
			t.Errorf("%d tasks with credentials, want the one that pulls", n)
		}
		if n := logged(without.next()); n != 0 {
			t.Errorf("a node without need got %d", n)
		}
		r.update(func(tx *store.Tx) error { return tx.Create(aTask("new", "n2", api.TaskState_ASSIGNED, private)) })
		if n := logged(without.next()); n != 1 {
			t.Errorf("a new task: %d with credentials", n)
		}
		with.quiet()
	}, aTask("pulls", "n1", api.TaskState_PREPARING, private), aTask("runs", "n1", api.TaskState_RUNNING, private),
		aTask("public", "n2", api.TaskState_ASSIGNED),
		aTask("runs2", "n2", api.TaskState_RUNNING, private))
}
