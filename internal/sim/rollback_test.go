package sim

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// writeConfigs has a user write configs, each acknowledged, and returns a check that all are there.
func (w *world) writeConfigs(name string, n int) (check func() error) {
	w.t.Helper()
	for i := range n {
		spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: fmt.Sprint(name, i)}, Data: []byte("x")}
		w.await("a config is written", time.Minute, func() error { return w.any("POST", "/configs/create", spec, nil) })
	}
	return func() error {
		var err error
		for i := range n {
			err = errors.Join(err, w.any("GET", fmt.Sprint("/configs/", name, i), nil, nil))
		}
		return err
	}
}

// All managers lost power at once.
func TestAllManagersLosePower(t *testing.T) {
	inWorld(t, 31, 4, func(w *world) {
		w.found(3)
		w.mustCreate(service("web", 4))
		w.await("it runs", time.Minute, w.converged)
		written := w.writeConfigs("c", 30)
		for _, m := range w.machines[:3] {
			m.powerOff()
		}
		w.sleep(5 * time.Second)
		for _, m := range w.machines[:3] {
			m.start()
		}
		w.await("all is as it was", 2*time.Minute, func() error { return errors.Join(w.converged(), written()) })
	})
}

// A manager's machine was put back to a copy of its disk from a while ago, and then the leader
// died: the manager's daemon ended at each start, or the swarm forgot what it had acknowledged.
func TestManagerPutBack(t *testing.T) {
	for seed, after := range []time.Duration{700 * time.Millisecond, 3 * time.Second, 30 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			inWorld(t, 32+uint64(seed), 4, func(w *world) {
				w.found(3)
				w.mustCreate(service("web", 4))
				w.await("it runs", time.Minute, w.converged)
				leader := w.leader()
				back := w.machines[0]
				if back == leader {
					back = w.machines[1]
				}
				before := w.writeConfigs("before", 5)
				back.kill()
				older := back.dir + ".older"
				if err := copyTree(back.dir, older); err != nil {
					t.Fatal(err)
				}
				back.start()
				w.await("it is back", time.Minute, w.nodesReady)
				later := w.writeConfigs("later", 40)
				back.kill()
				if err := errors.Join(os.RemoveAll(back.dir), os.Rename(older, back.dir)); err != nil {
					t.Fatal(err)
				}
				back.start()
				w.sleep(after)
				leader.kill()
				w.sleep(10 * time.Second)
				leader.start()
				w.await("nothing is lost", 3*time.Minute, func() error { return errors.Join(w.converged(), before(), later()) })
			})
		})
	}
}
