package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// monitorCase is an outage that begins while an update monitors its new task, which runs on the fourth machine. The
// first three machines are managers.
type monitorCase struct {
	victims []int
	kind    string
	lasts   time.Duration
	labels  []string
}

// TestOutageDuringMonitorPeriod checks that the outcome of an update depends on its revision alone. With -seed, it
// adds random cases.
func TestOutageDuringMonitorPeriod(t *testing.T) {
	slow.Skip(t)
	node, manager, quorum := []int{3}, []int{0}, []int{0, 1}
	stay, fenced, both := []string{volumespec.StayLabel}, []string{volumespec.FenceLabel}, []string{volumespec.StayLabel, volumespec.FenceLabel}
	cases := []monitorCase{
		{node, cableCut, 70 * time.Second, both},
		{node, daemonKilled, 70 * time.Second, fenced},
		{node, powerCut, 25 * time.Second, stay},
		{quorum, daemonPaused, 200 * time.Second, nil},
	}
	if *seedFlag != 0 {
		dice := rand.New(rand.NewPCG(*seedFlag, 0))
		for range 40 {
			cases = append(cases, monitorCase{
				victims: [][]int{node, manager, quorum, {0, 3}, {0, 1, 3}, {0, 1, 2, 3, 4}}[dice.IntN(6)],
				kind:    []string{cableCut, daemonKilled, daemonPaused, powerCut, rebooted}[dice.IntN(5)],
				lasts:   time.Duration(1+dice.IntN(200)) * time.Second,
				labels:  [][]string{nil, stay, fenced, both}[dice.IntN(4)],
			})
		}
	}
	for _, c := range cases {
		t.Run(fmt.Sprint(c.victims, c.kind, c.lasts, c.labels), func(t *testing.T) {
			inWorld(t, 90, 5, func(w *world) { c.play(w, "code 0", swarm.UpdateStateCompleted) })
			inWorld(t, 90, 5, func(w *world) { c.play(w, "exit 1 after 30s", swarm.UpdateStateRollbackCompleted) })
		})
	}
}

// play releases a revision that runs script, and checks how the update ends.
func (c monitorCase) play(w *world, script string, want swarm.UpdateState) {
	w.withKeepers()
	w.initSwarm(3)
	spec := database("store", c.labels...)
	spec.UpdateConfig = &swarm.UpdateConfig{Monitor: 2 * time.Minute, FailureAction: swarm.UpdateFailureActionRollback}
	id := w.createOn(w.machines[3], spec)
	w.check(w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Args = []string{script} }))
	w.sleep(15 * time.Second)
	w.check(w.onlyOn("store", w.machines[3])())

	a := &application{world: w}
	for _, m := range c.victims {
		a.beginOutage(&outage{m: w.machines[m], kind: c.kind})
	}
	w.sleep(c.lasts)
	for _, m := range c.victims {
		a.endOutage(&outage{m: w.machines[m], kind: c.kind})
	}
	w.wantUpdate(id, want)
}

// wantUpdate waits until a service's update or rollback has completed, and checks which of them it was.
func (w *world) wantUpdate(id string, want swarm.UpdateState) {
	var s swarm.Service
	w.await("the update ends", 5*time.Minute, func() error {
		err := w.any("GET", "/services/"+id, nil, &s)
		if u := s.UpdateStatus; err == nil && (u == nil || u.CompletedAt == nil) {
			err = fmt.Errorf("its status is %+v", u)
		}
		return err
	})
	if s.UpdateStatus.State != want {
		w.t.Errorf("the update ended as %s, want %s", s.UpdateStatus.State, want)
	}
}

// An update that begins before the node with the data is declared down waits for it: the old revision could not run
// elsewhere either.
func TestUpdateBegunDuringOutage(t *testing.T) {
	slow.Skip(t)
	for _, kind := range []string{cableCut, daemonKilled, daemonPaused, powerCut, rebooted} {
		t.Run(kind, func(t *testing.T) {
			inWorld(t, 94, 3, func(w *world) {
				w.withKeepers()
				w.initSwarm(1)
				a, o := &application{world: w}, &outage{m: w.machines[1], kind: kind}
				id := w.createOn(o.m, database("store", volumespec.StayLabel))
				a.beginOutage(o)
				w.sleep(time.Second)
				w.check(w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }))
				w.sleep(2 * time.Minute)
				a.endOutage(o)
				w.wantUpdate(id, swarm.UpdateStateCompleted)
			})
		})
	}
}

// A change that replaces no task does not end the monitoring of a release.
func TestChangeDuringMonitorPeriod(t *testing.T) {
	for name, change := range map[string]func(*swarm.ServiceSpec){
		"scale up":   func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = new(uint64(3)) },
		"scale down": func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = new(uint64(1)) },
		"label":      func(s *swarm.ServiceSpec) { s.Labels = map[string]string{"owner": "ops"} },
		"same spec":  func(*swarm.ServiceSpec) {},
	} {
		for script, want := range map[string]swarm.UpdateState{
			"code 0": swarm.UpdateStateCompleted, "exit 1 after 30s": swarm.UpdateStateRollbackCompleted,
		} {
			t.Run(name+"/"+script, func(t *testing.T) {
				inWorld(t, 95, 1, func(w *world) {
					w.initSwarm(1)
					spec := service("web", 2)
					spec.UpdateConfig = &swarm.UpdateConfig{Monitor: time.Minute, FailureAction: swarm.UpdateFailureActionRollback}
					id := w.mustCreate(spec)
					w.sleep(10 * time.Second)
					w.check(w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Args = []string{script} }))
					w.sleep(15 * time.Second)
					w.check(w.update(id, change))
					w.wantUpdate(id, want)
					w.await("nothing is wrong", time.Minute, w.allClear)
				})
			})
		}
	}
}
