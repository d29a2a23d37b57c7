package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/seed"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

func startFaults() []fake.Fault { return []fake.Fault{fake.DiskFull, fake.DiskStalled, fake.NoRuntime} }

func (w *world) repairMachines() {
	for _, m := range w.machines {
		m.engine.SetFault(fake.NoFault)
	}
}

// release gives a service a new template, and waits until its update has completed or paused.
func (w *world) release(id string) (state swarm.UpdateState, message string) {
	w.t.Helper()
	if err := w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }); err != nil {
		w.t.Fatal(err)
	}
	w.sleep(time.Second)
	return w.updateEnd(id)
}

func (w *world) updateEnd(id string) (state swarm.UpdateState, message string) {
	w.t.Helper()
	w.await("the update ends", 10*time.Minute, func() error {
		var s swarm.Service
		if err := w.any("GET", "/services/"+id, nil, &s); err != nil {
			return err
		}
		if s.UpdateStatus == nil || s.UpdateStatus.State == swarm.UpdateStateUpdating {
			return fmt.Errorf("the update is %+v", s.UpdateStatus)
		}
		state, message = s.UpdateStatus.State, s.UpdateStatus.Message
		return nil
	})
	return state, message
}

// problemsWith returns a check that a problem has a text, or that there is none if the text is "".
func (w *world) problemsWith(text string) func() error {
	return func() error {
		var overview struct{ Problems []string }
		if err := w.any("GET", "/skep/v1/overview", nil, &overview); err != nil {
			return err
		}
		if all := strings.Join(overview.Problems, "\n"); !strings.Contains(all, text) || text == "" && all != "" {
			return errors.New("the problems are: " + all)
		}
		return nil
	}
}

// runningTasks returns the sorted IDs of the tasks that run.
func (w *world) runningTasks(id string) (ids []string) {
	w.t.Helper()
	tasks, err := w.tasks(id)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, t := range tasks {
		if t.Status.State == swarm.TaskStateRunning {
			ids = append(ids, t.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// One node that cannot start tasks, among healthy ones with room, fails no release of a stateless service. The fault
// moves from node to node, and begins before or during a release.
func TestFaultyNodeFailsNoRelease(t *testing.T) {
	random := rand.New(rand.NewPCG(seed.For(t), 870))
	inWorld(t, 870, 4, func(w *world) {
		w.initSwarm(1)
		defer w.repairMachines()
		var services []string
		for i, order := range []swarm.UpdateOrder{swarm.UpdateOrderStartFirst, swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst} {
			spec := service(fmt.Sprint("web", i), uint64(1+2*i))
			spec.UpdateConfig = &swarm.UpdateConfig{Order: order, Parallelism: uint64(i), Monitor: time.Second}
			if i == 2 {
				spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
			}
			services = append(services, w.mustCreate(spec))
		}
		w.await("they run", time.Minute, w.converged)
		for round := range slow.Pick(30, 3) {
			sick, fault := w.machines[random.IntN(len(w.machines))], startFaults()[round%3]
			onset := time.AfterFunc(time.Duration(random.IntN(3))*1500*time.Millisecond, func() { sick.engine.SetFault(fault) })
			for _, i := range random.Perm(len(services)) {
				if state, message := w.release(services[i]); state != swarm.UpdateStateCompleted {
					t.Errorf("round %d, %s on %s: web%d is %s: %s", round, fault, sick.name, i, state, message)
				}
			}
			onset.Stop()
			sick.engine.SetFault(fake.NoFault)
			w.await("the node recovers by itself", time.Minute, w.problemsWith(""))
			w.await("they run", time.Minute, w.converged)
		}
	})
}

// A start-first update that has no room on the healthy nodes stops tasks first, as if the faulty node were not there.
func TestFaultyNodeIsNoRoom(t *testing.T) {
	inWorld(t, 874, 3, func(w *world) {
		w.initSwarm(1)
		w.machines[2].engine.SetFault(fake.DiskFull)
		spec := service("web", 2)
		spec.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst, Parallelism: 1, Monitor: time.Second}
		spec.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: 1}
		web := w.mustCreate(spec)
		w.await("it runs", time.Minute, w.converged)
		if state, message := w.release(web); state != swarm.UpdateStateCompleted {
			t.Errorf("the update is %s: %s", state, message)
		}
	})
}

// On the only node, a release fails after three attempts and names the node. The old tasks keep running, and the timeline has
// the beginning and the end of the fault.
func TestReleaseOnFaultyNodeOnly(t *testing.T) {
	for _, fault := range startFaults() {
		t.Run(string(fault), func(t *testing.T) {
			inWorld(t, 871, 1, func(w *world) {
				w.initSwarm(1)
				m, web := w.machines[0], w.mustCreate(service("web", 2))
				w.await("it runs", time.Minute, w.converged)
				before := w.runningTasks(web)
				m.engine.SetFault(fault)
				defer w.repairMachines()

				cause := "node " + m.name + " cannot start tasks: "
				if state, message := w.release(web); state != swarm.UpdateStatePaused {
					t.Fatalf("the update is %s: %s", state, message)
				}
				w.await("status names the cause", time.Minute, w.problemsWith("the update is paused: "+cause))
				w.await("status advises no rollback", time.Second, w.problemsWith("repair the node, then run `skep resume web`"))
				tasks, _ := w.tasks(web)
				if rejected := slices.DeleteFunc(tasks, func(t swarm.Task) bool { return t.Status.State != swarm.TaskStateRejected }); len(rejected) != 3 {
					t.Errorf("%d tasks were rejected, want 3", len(rejected))
				}
				w.sleep(time.Minute)
				if after := w.runningTasks(web); !slices.Equal(before, after) {
					t.Errorf("the running tasks were %v, and are %v", before, after)
				}

				m.engine.SetFault(fake.NoFault)
				w.await("status sees the repair", time.Minute, w.problemsWith("the node no longer reports that fault: run `skep resume web`"))
				m.must("POST", "/skep/v1/services/web/resume", nil, nil)
				if state, message := w.updateEnd(web); state != swarm.UpdateStateCompleted {
					t.Fatalf("after the repair, the update is %s: %s", state, message)
				}
				w.sleep(time.Minute)
				events, _ := m.timeline()
				for _, want := range []string{"Problem began: ", `Problem ended after \w+: `} {
					want += regexp.QuoteMeta(cause)
					if len(regexp.MustCompile(want).FindAllString(strings.Join(events, "\n"), -1)) != 1 {
						t.Errorf("want %q once in:\n%s", want, strings.Join(events, "\n"))
					}
				}
			})
		})
	}
}

// A task that fails for a reason of its own does not make its node faulty, and is not tried elsewhere.
func TestBadReleaseBlamesNoNode(t *testing.T) {
	inWorld(t, 872, 2, func(w *world) {
		w.initSwarm(1)
		spec := service("web", 1, "fail no space left on device")
		spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
		web := w.mustCreate(spec)
		w.sleep(time.Minute)
		if tasks, err := w.tasks(web); err != nil || len(tasks) != 1 {
			t.Errorf("%d tasks, want 1 (%v)", len(tasks), err)
		}
		if w.problemsWith("cannot start tasks")() == nil {
			t.Error("a node is reported as faulty")
		}
	})
}

// A crash loop keeps its age and its count beyond the task history.
func TestCrashLoopShowsItsAge(t *testing.T) {
	inWorld(t, 873, 1, func(w *world) {
		w.initSwarm(1)
		began := time.Now()
		w.mustCreate(service("web", 1, "exit 1 after 1s"))
		w.sleep(2 * time.Minute)
		var overview struct {
			Details []struct {
				Text  string
				Since time.Time
			}
		}
		w.machines[0].must("GET", "/skep/v1/overview", nil, &overview)
		if len(overview.Details) != 1 || overview.Details[0].Since.Sub(began) > 5*time.Second {
			t.Fatalf("the loop began at %v, and the problems are %+v", began, overview.Details)
		}
		var exits int
		_, text, _ := strings.Cut(overview.Details[0].Text, "crash loop, ")
		if _, err := fmt.Sscanf(text, "%d exits in 1m", &exits); err != nil || exits < 54 || exits > 60 {
			t.Errorf("want about 57 exits in two minutes: %s", overview.Details[0].Text)
		}
	})
}
