package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// transfer is what the tests read of a move.
type transfer struct {
	ID, Step, From, To, Error string
	Cleanup                   bool
}

func (t transfer) ended() bool { return t.Step == "DONE" || t.Step == "FAILED" }

func (w *world) transfers() ([]transfer, error) {
	var resp struct{ Transfers []transfer }
	err := w.any("GET", "/skep/v1/volumes/transfers", nil, &resp)
	return resp.Transfers, err
}

// lastTransfer checks that the newest transfer is at a step.
func (w *world) lastTransfer(step string) func() error {
	return func() error {
		list, err := w.transfers()
		if err == nil && (len(list) == 0 || list[len(list)-1].Step != step) {
			err = fmt.Errorf("the transfers are %+v", list)
		}
		return err
	}
}

func (w *world) move(name string, to *machine) error {
	return w.any("POST", "/skep/v1/volumes/move", map[string]any{"name": name, "node": to.name}, nil)
}

func (w *world) makeAvailable(m *machine, to swarm.NodeAvailability) {
	w.t.Helper()
	w.await("the node changes", time.Minute, func() error {
		return newUser(w, 0).changeNode(m, func(s *swarm.NodeSpec) { s.Availability = to })
	})
}

// writer counts in the volume of the service db, whenever a container of it runs. It fails the test if two run, or if one
// finds anything but the last acknowledged number.
type writer struct {
	w            *world
	acknowledged int
}

func (w *world) startWriter() *writer {
	c := &writer{w: w}
	w.checks = append(w.checks, func() {
		list := w.of("db")
		if len(list) > 1 {
			w.t.Fatalf("db runs on %s and on %s", list[0].on.name, list[1].on.name)
		}
		for _, task := range list {
			task.on.engine.WriteVolume(task.container, func(data string) string {
				if n, _ := strconv.Atoi(data); n != c.acknowledged {
					w.t.Fatalf("db finds %q on %s, after write %d was acknowledged", data, task.on.name, c.acknowledged)
				}
				c.acknowledged++
				return strconv.Itoa(c.acknowledged)
			})
		}
	})
	return c
}

// settle waits until all transfers have ended, db writes again and status agrees. It returns the machine of db.
func (c *writer) settle() *machine {
	c.w.t.Helper()
	c.w.await("the swarm has settled", 10*time.Minute, func() error {
		list, err := c.w.transfers()
		if i := slices.IndexFunc(list, func(t transfer) bool { return !t.ended() || t.Cleanup }); i >= 0 {
			return fmt.Errorf("transfer %+v", list[i])
		}
		if len(c.w.of("db")) == 0 {
			return errors.New("db does not run")
		}
		return errors.Join(err, c.w.nodesReady(), c.w.allClear())
	})
	c.w.sleep(time.Second)
	return c.w.of("db")[0].on
}

// TestRandomMoves moves a volume under writes, by command and by drain, and breaks the source, the target and the leader
// at each step in turn. Updates, cancellations and second faults overlap with that.
func TestRandomMoves(t *testing.T) {
	slow.Skip(t)
	simulate(t, []uint64{1}, 0, func(w *world, seed uint64, length time.Duration) {
		w.initSwarm(3)
		dice, id := rand.New(rand.NewPCG(seed, 7)), w.createOn(w.machines[4], database("db", volumespec.StayLabel, volumespec.MoveDataLabel))
		c, steps, moved := w.startWriter(), []string{"COPYING", "STOPPING", "INSTALLING", "DONE"}, 0
		for round, end := 0, time.Now().Add(length); round < 3*len(steps) || time.Now().Before(end); round++ {
			source, drain := c.settle(), dice.IntN(2) == 0
			before, _ := w.transfers()
			if drain {
				w.makeAvailable(source, swarm.NodeAvailabilityDrain)
			} else {
				others := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m == source })
				w.await("the move begins", time.Minute, func() error { return w.move("db", others[dice.IntN(len(others))]) })
			}
			var current transfer
			w.await("the move is at the step "+steps[round%len(steps)], time.Minute, func() error {
				list, err := w.transfers()
				if len(list) == 0 || slices.ContainsFunc(before, func(t transfer) bool { return t.ID == list[len(list)-1].ID }) {
					return errors.Join(err, errors.New("it has not begun"))
				}
				current = list[len(list)-1]
				if current.Step != steps[round%len(steps)] {
					return fmt.Errorf("%+v", current)
				}
				return nil
			})
			target := w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.name == current.To })]
			victims := []*machine{source, target, w.leader()}
			breakMachine(dice, victims[round/len(steps)%len(victims)])
			w.sleep(time.Duration(dice.Int64N(int64(3 * time.Second))))
			switch dice.IntN(6) {
			case 0:
				breakMachine(dice, victims[dice.IntN(len(victims))])
			case 1:
				_ = w.any("POST", "/skep/v1/volumes/cancel", map[string]any{"name": "db"}, nil) // it may be too late, or have no leader
			case 2:
				_ = w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
			}
			w.sleep([]time.Duration{0, 10 * time.Second, time.Minute, 3 * time.Minute}[dice.IntN(4)])
			w.net.Heal()
			for _, m := range w.machines {
				if !m.running() {
					m.start()
				}
			}
			if drain {
				w.await("the drain has moved the data", 15*time.Minute, func() error {
					if list := w.of("db"); len(list) == 0 || list[0].on == source {
						return errors.New("db has not started on another node")
					}
					return nil
				})
				w.makeAvailable(source, swarm.NodeAvailabilityActive)
			}
			if c.settle() != source {
				moved++
			}
		}
		if moved < len(steps) {
			w.t.Errorf("only %d moves have succeeded", moved)
		}
	})
}

func breakMachine(dice *rand.Rand, m *machine) {
	if m != nil && m.running() {
		[]func(){m.kill, m.powerOff, m.isolate, m.halt}[dice.IntN(4)]()
	}
}

// While a move is impossible, the task keeps running on the drained node, and status says why.
func TestDrainWaitsForTheMove(t *testing.T) {
	inWorld(t, 91, 2, func(w *world) {
		w.initSwarm(1)
		other, home := w.machines[0], w.machines[1]
		id := w.createOn(home, database("db", volumespec.StayLabel, volumespec.MoveDataLabel))
		c := w.startWriter()
		other.must("POST", "/volumes/create", map[string]any{"Name": "db"}, nil)
		w.makeAvailable(home, swarm.NodeAvailabilityDrain)
		w.await("status names the cause", time.Minute, w.names("drained", "another volume named db"))
		w.stays("db runs on the drained node", 3*time.Minute, w.onlyOn("db", home))
		first := w.of("db")[0].task
		w.check(w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }))
		w.await("it is updated there", time.Minute, func() error {
			if list := w.of("db"); len(list) == 0 || list[0].task == first {
				return errors.New("the old task runs, or none")
			}
			return w.onlyOn("db", home)()
		})
		other.must("DELETE", "/volumes/db", nil, nil)
		w.await("it has moved", time.Minute, w.onlyOn("db", other))
		c.settle()
	})
}

// A node that is removed during a move takes neither the data nor the hold with it.
func TestNodeRemovedDuringMove(t *testing.T) {
	for _, lost := range []string{"target", "source", "new node"} {
		t.Run(lost, func(t *testing.T) {
			inWorld(t, 92, 3, func(w *world) {
				w.initSwarm(1)
				source, target := w.machines[1], w.machines[2]
				w.createOn(source, database("db", volumespec.StayLabel, volumespec.MoveDataLabel))
				w.check(w.move("db", target))
				gone, step := map[bool]*machine{true: source, false: target}[lost == "source"], "STOPPING"
				if lost == "new node" {
					step = "DONE"
				} else {
					w.startWriter()
				}
				w.await("the move is at its step", time.Minute, w.lastTransfer(step))
				gone.powerOff()
				w.sleep(5 * time.Second)
				w.check(w.any("DELETE", "/nodes/"+gone.id+"?force=1", nil, nil))
				if lost != "target" {
					w.await("status says where the data is", time.Minute, w.names("db.1", "not in the swarm", "skep volume release"))
					w.stays("db does not start without its data", 2*time.Minute, w.onlyOn("db", nil))
				}
				if lost == "source" {
					return
				}
				if lost == "new node" {
					if err := w.any("POST", "/skep/v1/volumes/assign", assignment("db", source), nil); err == nil {
						w.t.Error("db was assigned to a node whose copy is hidden")
					}
					w.check(w.any("POST", "/skep/v1/volumes/revert", map[string]any{"name": "db"}, nil))
				}
				w.await("db runs on the old copy", time.Minute, w.onlyOn("db", source))
				w.await("nothing is wrong", time.Minute, w.allClear)
			})
		})
	}
}

// A state that is restored from the middle of a move names the old copy, which is hidden or still locked. The task waits
// until a user chooses.
func TestStateRestoredFromBeforeTheSwitch(t *testing.T) {
	for _, switched := range []bool{true, false} {
		t.Run(fmt.Sprint("switched ", switched), func(t *testing.T) {
			inWorld(t, 93, 3, func(w *world) {
				w.initSwarm(1)
				manager, source, newest := w.machines[0], w.machines[1], w.machines[2]
				w.createOn(source, database("db", volumespec.StayLabel))
				c := w.startWriter()
				w.check(w.move("db", newest))
				w.await("the old copy is locked", time.Minute, w.lastTransfer("INSTALLING"))
				backup := manager.plainBackup()
				if switched {
					c.settle()
				} else {
					newest = source
				}
				w.watch.stop()
				for _, m := range w.machines {
					m.must("POST", "/swarm/leave?force=1", nil, nil)
				}
				manager.must("POST", "/skep/v1/restore?alone=1&advertise="+manager.ip+"&listen="+manager.ip+":2377", backup, nil)
				for _, m := range w.machines[1:] {
					m.rejoin(manager)
				}
				w.stays("the database waits", 3*time.Minute, w.onlyOn("db", nil))
				w.check(w.any("POST", "/skep/v1/volumes/assign", assignment("db", newest), nil))
				w.await("it runs on the newest data", 2*time.Minute, w.onlyOn("db", newest))
				w.sleep(time.Second)
			})
		})
	}
}
