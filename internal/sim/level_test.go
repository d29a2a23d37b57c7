package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// hasLevel checks which level the swarm's records have.
func (w *world) hasLevel(want feature.Level) func() error {
	return func() error {
		var overview struct{ Level struct{ Level, Newest int } }
		if err := w.any("GET", "/skep/v1/overview", nil, &overview); err != nil {
			return err
		}
		if overview.Level.Level != int(want) {
			return fmt.Errorf("the level is %d, and some manager supports %d", overview.Level.Level, overview.Level.Newest)
		}
		return nil
	}
}

// replaceProgram restarts a daemon as another version.
func (m *machine) replaceProgram(level feature.Level) {
	m.halt()
	m.level = level
	m.start()
}

// previousSwarm starts a swarm of the previous release with a fenced service on its last machine, and another service.
// It returns the tasks.
func (w *world) previousSwarm(managers int) map[string]string {
	w.withKeepers()
	for _, m := range w.machines {
		m.replaceProgram(feature.LevelPrevious)
	}
	w.initSwarm(managers)
	w.createOn(w.machines[len(w.machines)-1], fence(service(fencedName, 1)))
	w.mustCreate(service("web", 4))
	w.await("the services run", time.Minute, func() error { return errors.Join(w.converged(), w.hasLevel(feature.LevelPrevious)()) })
	return w.ids()
}

// upgrade replaces the program of a machine, and waits for all nodes.
func (w *world) upgrade(m *machine) {
	m.replaceProgram(feature.LevelNewest)
	w.sleep(3 * time.Second)
	w.await("the upgraded node is back", time.Minute, w.nodesReady)
}

func (m *machine) setAutoPrune(on bool) error {
	return m.call("POST", "/skep/v1/disks/auto-prune", map[string]bool{"on": on}, nil)
}

// No way of upgrading the managers replaces a task, or outlasts the lease of a fenced one.
func TestUpgradeKeepsTasks(t *testing.T) {
	ways := map[string]func(w *world, managers []*machine){
		"one by one": func(w *world, managers []*machine) {
			for _, m := range managers {
				w.upgrade(m)
			}
		},
		"together": func(_ *world, managers []*machine) {
			for _, m := range managers {
				m.halt()
			}
			for _, m := range managers {
				m.level = feature.LevelNewest
				m.start()
			}
		},
	}
	for name, way := range ways {
		for managers := 1; managers <= slow.Pick(3, 2); managers++ {
			t.Run(fmt.Sprint(managers, " managers ", name), func(t *testing.T) {
				inWorld(t, 71, managers+1, func(w *world) {
					before := w.previousSwarm(managers)
					way(w, w.machines[:managers])
					w.await("the state is migrated", time.Minute, w.hasLevel(feature.LevelNewest))
					w.sleep(2 * time.Minute)
					w.wantSame("the upgrade", before)
					w.check(w.machines[0].setAutoPrune(false))
					if managers != 2 { // which is a problem by itself
						w.await("a worker of the previous release is no problem", time.Minute, w.allClear)
					}
				})
			})
		}
	}
}

// While an older manager can lead, it does. One that misses the migration takes no part until it is upgraded.
func TestOlderManagerLeads(t *testing.T) {
	inWorld(t, 72, 4, func(w *world) {
		before := w.previousSwarm(3)
		last := w.leader()
		upgraded := slices.DeleteFunc(slices.Clone(w.machines[:3]), func(m *machine) bool { return m == last })
		for _, m := range upgraded {
			w.upgrade(m)
		}
		w.stays("the level waits for the last manager", 30*time.Second, w.hasLevel(feature.LevelPrevious))
		if err := upgraded[0].setAutoPrune(false); err == nil || !strings.Contains(err.Error(), "upgrade "+last.name) {
			w.t.Errorf("a change on an upgraded manager: %v", err)
		}
		upgraded[0].must("POST", "/configs/create", swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "c"}, Data: []byte("a")}, nil)

		last.halt()
		w.await("the upgraded quorum migrates", time.Minute, w.hasLevel(feature.LevelNewest))
		w.check(upgraded[0].setAutoPrune(false))
		last.start()
		w.await("the older manager reports that it is too old", time.Minute, func() error {
			if info := last.local(); info.LocalNodeState != swarm.LocalNodeStateError || !strings.Contains(info.Error, "Skep 1.3.0 or newer") {
				return fmt.Errorf("%s: %s", info.LocalNodeState, info.Error)
			}
			return nil
		})
		w.await("status names it", time.Minute, w.names("on manager "+last.name+" is too old"))
		w.sleep(30 * time.Second)
		if w.names("port 2377")() == nil {
			w.t.Error("status blames the network")
		}
		w.upgrade(last)
		w.wantSame("the upgrade", before)
		w.await("nothing is wrong", time.Minute, w.allClear)
	})
}

// One upgraded manager of three is no quorum, so it must not migrate, whichever of the others is away.
func TestUpgradedMinorityHandsOver(t *testing.T) {
	inWorld(t, 73, 4, func(w *world) {
		w.previousSwarm(3)
		upgraded := w.machines[2]
		w.upgrade(upgraded)
		for range slow.Pick(10, 3) {
			gone := w.leader()
			gone.halt()
			w.sleep(5 * time.Second)
			if leader := w.leader(); leader == upgraded {
				w.t.Fatal("the upgraded manager keeps the leadership")
			}
			w.check(w.hasLevel(feature.LevelPrevious)())
			gone.start()
			w.sleep(15 * time.Second)
		}
	})
}

// Demoting the last older manager completes an upgrade, although it leads and is half of the quorum.
func TestDemotionCompletesUpgrade(t *testing.T) {
	inWorld(t, 74, 3, func(w *world) {
		before := w.previousSwarm(2)
		w.upgrade(w.machines[1])
		w.check(newUser(w, 0).changeNode(w.machines[0], func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker }))
		w.await("the state is migrated", time.Minute, w.hasLevel(feature.LevelNewest))
		w.await("nothing is wrong", time.Minute, w.allClear)
		w.wantSame("the demotion", before)
	})
}

func TestOutdatedWorker(t *testing.T) {
	inWorld(t, 75, 2, func(w *world) {
		w.initSwarm(1)
		worker := w.machines[1]
		w.createOn(worker, service("web", 1))
		db := w.createOn(worker, database("db"))
		before := w.ids()
		worker.replaceProgram(feature.LevelPrevious - 1)
		w.await("status names it", time.Minute, w.names("on worker "+worker.name+" is too old"))
		w.wantSame("the old version", before)
		w.mustCreate(service("new", 4))
		w.await("new tasks avoid it", time.Minute, w.converged)
		w.check(w.onlyOn("web", worker)())
		w.check(w.update(db, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env = []string{"A=1"} }))
		w.await("status says why the changed database waits", time.Minute, w.names("db.1 waits", "skep nodes upgrade"))
		w.upgrade(worker)
		w.await("nothing is wrong", time.Minute, w.allClear)
	})
}
