package sim

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// ids returns the machine of each running container, by container ID.
func (w *world) ids() map[string]string {
	out := map[string]string{}
	for _, c := range w.containers() {
		out[c.container] = c.on.name
	}
	return out
}

// wantSame waits until the swarm is healthy and checks that the same containers run as before.
func (w *world) wantSame(what string, before map[string]string) {
	w.t.Helper()
	w.await("the swarm is healthy after "+what, 2*time.Minute, w.converged)
	if diff := cmp.Diff(before, w.ids()); diff != "" {
		w.t.Errorf("%s: containers differ (-before +after):\n%s", what, diff)
	}
}

// Containers survive a network outage of seconds, and a restart of their daemon.
func TestSilentNodesKeepTheirTasks(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 31, 6, func(w *world) {
		w.initSwarm(3)
		w.mustCreate(service("web", 12))
		w.await("it runs", time.Minute, w.converged)
		before := w.ids()

		w.machines[3].kill()
		w.sleep(5 * time.Second)
		w.machines[3].start()
		w.wantSame("a daemon was killed for 5 s", before)

		w.machines[4].isolate()
		w.sleep(20 * time.Second)
		if len(w.ids()) <= len(before) {
			t.Error("nothing was replaced in 20 s")
		}
		w.net.Heal()
		w.wantSame("20 s without a network", before)

		// The next leader does not know how long the node has been unreachable.
		w.machines[5].isolate()
		w.sleep(15 * time.Second)
		old := w.leader()
		old.kill()
		w.sleep(15 * time.Second)
		old.start()
		w.net.Heal()
		w.wantSame("a change of leaders meanwhile", before)
	})
}

// A manager that loses most of its nodes for minutes must not move all tasks to the few that it still reaches.
func TestMostNodesSilent(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 32, 6, func(w *world) {
		w.initSwarm(1)
		w.mustCreate(service("web", 12))
		w.await("it runs", time.Minute, w.converged)
		before := w.ids()
		for _, m := range w.machines[2:] {
			m.isolate()
		}
		w.sleep(3 * time.Minute)
		if diff := cmp.Diff(before, w.ids()); diff != "" {
			t.Errorf("containers while most nodes are unreachable (-before +now):\n%s", diff)
		}
		w.net.Heal()
		w.wantSame("most nodes were silent", before)

		// One of them really is gone: it is replaced once the others are back.
		for _, m := range w.machines[2:] {
			m.isolate()
		}
		w.sleep(time.Minute)
		w.net.Heal()
		gone := w.machines[5]
		gone.powerOff()
		w.await("its tasks run elsewhere", 3*time.Minute, func() error {
			on := slices.Sorted(maps.Values(w.ids()))
			if len(on) != 12 || slices.Contains(on, gone.name) {
				return fmt.Errorf("containers run on %v", on)
			}
			return nil
		})
		gone.start()
		w.await("the swarm is healthy", 2*time.Minute, w.converged)
	})
}

// A dead node must not block the update of services with one task per node, nor start-first updates that wait for
// capacity.
func TestUpdatesBesideADeadNode(t *testing.T) {
	inWorld(t, 33, 4, func(w *world) {
		w.initSwarm(1)
		ids := map[swarm.UpdateConfig]string{}
		for i, order := range []swarm.UpdateOrder{swarm.UpdateOrderStartFirst, swarm.UpdateOrderStopFirst} {
			spec := service(fmt.Sprint("one-a-node-", i), 4)
			spec.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: 1}
			spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: order}
			ids[*spec.UpdateConfig] = w.mustCreate(spec)
		}
		w.await("they run", time.Minute, w.converged)
		w.machines[3].powerOff()
		w.sleep(10 * time.Second)
		for config, id := range ids {
			if err := w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env = []string{"VERSION=2"} }); err != nil {
				t.Fatal(err)
			}
			w.await("three replicas are new, "+string(config.Order), 2*time.Minute, func() error {
				tasks, err := w.tasks(id)
				fresh := 0
				for _, task := range tasks {
					if task.Status.State == swarm.TaskStateRunning && len(task.Spec.ContainerSpec.Env) > 0 && task.NodeID != w.machines[3].id {
						fresh++
					}
				}
				if err == nil && fresh != 3 {
					err = fmt.Errorf("%d are", fresh)
				}
				return err
			})
		}
		w.machines[3].start()
		w.await("the swarm is healthy", 2*time.Minute, w.converged)
	})
}
