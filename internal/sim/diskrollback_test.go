package sim

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// writeConfigs writes acknowledged configs, and returns a check that all of them exist.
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

// All managers lose power at once.
func TestAllManagersLosePower(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 31, 4, func(w *world) {
		w.initSwarm(3)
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
		w.await("the swarm has recovered", 2*time.Minute, func() error { return errors.Join(w.converged(), written()) })
	})
}

// A manager's disk is restored from an older copy, and then the leader dies. The manager must start, and the swarm
// must keep all acknowledged writes.
func TestManagerDiskRolledBack(t *testing.T) {
	slow.Skip(t)
	for seed, after := range []time.Duration{700 * time.Millisecond, 3 * time.Second, 30 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			inWorld(t, 32+uint64(seed), 4, func(w *world) {
				w.initSwarm(3)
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
