package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// TestRandomAutomation runs services with the workload labels through rounds of a load change, a drain or a release,
// and overlapping faults. The invariants are in automation_invariants_test.go.
func TestRandomAutomation(t *testing.T) {
	slow.Skip(t)
	simulate(t, []uint64{1}, 10*time.Minute, func(w *world, seed uint64, length time.Duration) {
		w.initSwarm(3)
		a := deployAutomated(w, seed)
		defer func() {
			if w.t.Failed() || *logFlag {
				a.report()
			}
		}()
		for end := time.Now().Add(length); time.Now().Before(end); {
			a.round()
		}
		a.setLoad(1)
		a.await("the service shrinks to its load", 8*time.Minute, func() error { return a.wantReplicas(1, 2) })
	})
}

// automated is an application whose services the leader scales, moves, schedules and releases by itself.
type automated struct {
	*application

	// loads are the CPU loads of the service scaled, oldest first.
	loads []loadPhase
	automationInvariants
}

// loadPhase is a constant load, in units of the target.
type loadPhase struct {
	since time.Time
	load  float64
}

const (
	scaleTarget = 0.5
	minReady    = 2
)

func deployAutomated(w *world, seed uint64) *automated {
	a := &automated{application: &application{world: w, dice: rand.New(rand.NewPCG(seed, 6)), ids: map[string]string{}}}
	labeled := func(s swarm.ServiceSpec, pairs ...string) swarm.ServiceSpec {
		s.Labels = map[string]string{}
		for pair := range slices.Chunk(pairs, 2) {
			s.Labels[pair[0]] = pair[1]
		}
		s.TaskTemplate.ContainerSpec.Env = []string{"VERSION=0"}
		return s
	}
	const probe = `["exit 0 after 500ms"]`
	steady := labeled(service("steady", 3), workload.MinReadyLabel, strconv.Itoa(minReady), workload.RebalanceLabel, "true", workload.ReadyLabel, probe)
	steady.UpdateConfig = &swarm.UpdateConfig{Parallelism: 0}
	scaled := labeled(service("scaled", 1),
		workload.ScaleLabel, fmt.Sprint("1..8, cpus=", scaleTarget), workload.CanaryLabel, "1, promote=45s", workload.ReadyLabel, probe)
	scaled.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "check"}, Interval: time.Second, Retries: 2}
	report := labeled(service("report", 0, "exit 0 after 2s"), workload.ScheduleLabel, "* * * * *")
	report.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: new(uint64(0)), TotalCompletions: new(uint64(0))}}
	report.TaskTemplate.RestartPolicy = nil
	a.watchAutomation()
	a.setLoad(1)
	for _, s := range []swarm.ServiceSpec{
		steady, scaled, report, labeled(service("primary", 1)), labeled(service("standby", 2), workload.ApartLabel, "primary"),
		labeled(service("sidecar", 1), workload.WithLabel, "primary"),
	} {
		a.ids[s.Name] = w.mustCreate(s)
	}
	w.await("the application runs", 2*time.Minute, a.settled)
	return a
}

func (a *automated) setLoad(load float64) {
	a.note("the load is %.1f times the target", load)
	a.loads = append(a.loads, loadPhase{time.Now(), load})
}

// round plays one change and its faults, and waits until the swarm has settled.
func (a *automated) round() {
	if a.dice.IntN(3) == 0 {
		a.setLoad(1 + 5*a.dice.Float64())
	}
	a.beginRound()
	var drained []*machine
	switch a.dice.IntN(4) {
	case 0:
		a.releaseCanary(nil)
	case 1:
		a.releaseCanary([]string{"unhealthy after 5s"})
	default:
		for _, i := range a.dice.Perm(len(a.machines))[:2] {
			drained = append(drained, a.machines[i])
			a.setAvailability(a.machines[i], swarm.NodeAvailabilityDrain)
		}
	}
	a.sleep(time.Duration(a.dice.IntN(3)*a.dice.IntN(3000)) * time.Millisecond)
	if a.dice.IntN(5) > 0 {
		a.playOutagesOn(a.machines)
	}
	a.await("the nodes are back", 2*time.Minute, a.nodesReady)
	a.await("the drained nodes are empty", 3*time.Minute, func() error {
		if i := slices.IndexFunc(a.containers(), func(c running) bool { return slices.Contains(drained, c.on) }); i >= 0 {
			return fmt.Errorf("%s still runs on %s", a.containers()[i].serviceName, a.containers()[i].on.name)
		}
		return nil
	})
	for _, m := range drained {
		a.setAvailability(m, swarm.NodeAvailabilityActive)
	}
	a.await("the application has settled", 5*time.Minute, a.settled)
	if a.dice.IntN(4) == 0 {
		a.note("a quiet time, for shrinking and rebalancing")
		a.beginRound()
		a.sleep(6 * time.Minute)
	}
}

func (a *automated) setAvailability(m *machine, to swarm.NodeAvailability) {
	a.note("%s: %s", m.name, to)
	a.await("the availability is set", time.Minute, func() error {
		return (&user{w: a.world}).changeNode(m, func(s *swarm.NodeSpec) { s.Availability = to })
	})
}

// releaseCanary updates the service scaled from a file that names one replica, twice, as a repeated deployment does.
func (a *automated) releaseCanary(script []string) {
	a.version++
	a.note("release %d of scaled: %q", a.version, script)
	for range 2 {
		a.await("the update is accepted", time.Minute, func() error {
			return a.update(a.ids["scaled"], func(s *swarm.ServiceSpec) {
				s.Mode.Replicated.Replicas = new(uint64(1))
				s.TaskTemplate.ContainerSpec.Env, s.TaskTemplate.ContainerSpec.Args = []string{"VERSION=" + strconv.Itoa(a.version)}, script
			})
		})
		a.sleep(time.Second)
	}
}

// wantReplicas checks that the service scaled has a count within bounds, all of its working version.
func (a *automated) wantReplicas(least, most int) error {
	var s swarm.Service
	if err := a.any("GET", "/services/"+a.ids["scaled"], nil, &s); err != nil {
		return err
	}
	n, spec, list := int(*s.Spec.Mode.Replicated.Replicas), s.Spec.TaskTemplate.ContainerSpec, a.of("scaled")
	switch u := s.UpdateStatus; {
	case u != nil && u.State != swarm.UpdateStateCompleted && u.State != swarm.UpdateStateRollbackCompleted:
		return fmt.Errorf("scaled: %s: %s", u.State, u.Message)
	case len(spec.Args) > 0:
		return errors.New("the bad release of scaled was not rolled back")
	case n < least || n > most:
		return fmt.Errorf("scaled has %d replicas, want %d to %d", n, least, most)
	case len(list) != n || slices.ContainsFunc(list, func(c running) bool { return !slices.Equal(c.env, spec.Env) }):
		return fmt.Errorf("scaled has %d containers, want %d of %s", len(list), n, spec.Env)
	}
	return nil
}

// settled checks that every service has what its labels ask for, and that status agrees.
func (a *automated) settled() error {
	for name, want := range map[string]int{"steady": 3, "primary": 1, "standby": 2, "sidecar": 1} {
		if n := len(a.of(name)); n != want {
			return fmt.Errorf("%s has %d containers, want %d", name, n, want)
		}
	}
	if !a.ranSince(time.Now().Add(-20 * time.Second)) {
		return errors.New("the schedule has not started a run")
	}
	enough := int(a.loads[len(a.loads)-1].load/1.1 + 0.99)
	return errors.Join(a.onlyOn("sidecar", a.of("primary")[0].on)(), a.wantReplicas(enough, 8), a.nodesReady(), a.allClear())
}

// cpuMeter is the CPU time that the containers of one machine have used.
type cpuMeter struct {
	mu      sync.Mutex
	seconds map[string]float64 // by task ID
}

func (c *cpuMeter) add(taskID string, seconds float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.seconds == nil {
		c.seconds = map[string]float64{}
	}
	c.seconds[taskID] += seconds
}

// cpuSeconds is the machine's load.CPUSource.
func (m *machine) cpuSeconds([]string) map[string]float64 {
	list, _ := m.engine.List(context.Background()) // the fake does not fail
	m.cpu.mu.Lock()
	defer m.cpu.mu.Unlock()
	out := map[string]float64{}
	for _, c := range list {
		if id := c.Config.Labels["com.docker.swarm.task.id"]; c.State.Running {
			out[id] = m.cpu.seconds[id]
		}
	}
	return out
}
