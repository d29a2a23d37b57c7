package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// TestRandomSafety runs an application through rounds of a release and overlapping faults. The invariants are in
// invariants_test.go, the faults in outages_test.go.
func TestRandomSafety(t *testing.T) {
	slow.Skip(t)
	simulate(t, []uint64{1, 2}, 15*time.Minute, func(w *world, seed uint64, length time.Duration) {
		w.withKeepers()
		w.initSwarm(3)
		a := deploy(w, seed)
		defer func() {
			if w.t.Failed() || *logFlag {
				a.report()
			}
		}()
		for end := time.Now().Add(length); time.Now().Before(end); {
			a.round()
		}
	})
}

// TestStatusAfterQuorumLoss checks that status reports a node that was lost while the managers had no quorum.
func TestStatusAfterQuorumLoss(t *testing.T) {
	slow.Skip(t)
	simulate(t, []uint64{1}, time.Minute, func(w *world, seed uint64, _ time.Duration) {
		w.withKeepers()
		w.initSwarm(3)
		a := deploy(w, seed)
		victim := a.machines[4]
		a.change("web", func(s *swarm.TaskSpec) { // it has no data, which would keep it on another node
			s.Placement = &swarm.Placement{Constraints: []string{"node.hostname==" + victim.name}}
		})
		a.sleep(30 * time.Second)
		if on := a.together(servers["web"], "web"); on != victim {
			a.t.Fatalf("web runs on %s", on.name)
		}
		a.list = []*outage{
			{m: a.machines[2], kind: daemonPaused, lasts: 10 * time.Second},
			{m: a.machines[0], kind: daemonPaused, begin: 1700 * time.Millisecond, lasts: 10 * time.Second},
			{m: victim, kind: powerCut, begin: 2 * time.Second, lasts: 40 * time.Second},
		}
		a.playList()
		if !strings.Contains(strings.Join(a.reported, "\n"), victim.name) {
			a.t.Errorf("status does not name the lost node %s: %q", victim.name, a.reported)
		}
	})
}

// application is a set of services of all kinds, and what has been done to them.
type application struct {
	*world

	dice    *rand.Rand
	ids     map[string]string // of the services, by name
	version int               // of the last release
	trace   []string

	outages
	invariants
}

// jobTime is how long the job works. It exits with 0 too when it is stopped.
const jobTime = 8 * time.Second

// servers are the services that releases change, with their numbers of tasks.
var servers = map[string]int{"db": 1, "cache": 1, fencedName: 1, "files": 1, "web": 3, "edge": 2}

func deploy(w *world, seed uint64) *application {
	a := &application{world: w, dice: rand.New(rand.NewPCG(seed, 5)), ids: map[string]string{}}
	for _, m := range w.machines {
		m.engine.SetPullError("absent:1", model.Errorf(model.NotFound, "manifest unknown"))
	}
	shared := func(s swarm.ServiceSpec) swarm.ServiceSpec {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/shared", Target: "/data"}}
		return s
	}
	when := func(condition swarm.RestartPolicyCondition, s swarm.ServiceSpec) swarm.ServiceSpec {
		s.TaskTemplate.RestartPolicy.Condition = condition
		return s
	}
	edge := service("edge", 2)
	edge.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst}
	agent := when(swarm.RestartPolicyConditionOnFailure, service("agent", 0, "code", "0"))
	agent.Mode = swarm.ServiceMode{Global: new(swarm.GlobalService)}
	job := when(swarm.RestartPolicyConditionOnFailure, service("job", 0, "code 0; exit 0 after "+jobTime.String()))
	job.Mode = swarm.ServiceMode{ReplicatedJob: new(swarm.ReplicatedJob)}
	for _, s := range []swarm.ServiceSpec{
		database("db", volumespec.StayLabel), database("cache"), shared(fence(service(fencedName, 1))), shared(service("files", 1)),
		service("web", 3), edge,
		agent, job, when(swarm.RestartPolicyConditionNone, service("migrate", 1, "exit 0 after 200ms")),
	} {
		if servers[s.Name] > 0 {
			s.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "check"}, Interval: time.Second, Retries: 2}
		}
		s.TaskTemplate.ContainerSpec.Env = []string{"VERSION=0"}
		a.ids[s.Name] = w.mustCreate(s)
	}
	w.await("the application runs", 2*time.Minute, a.healthy)
	a.watchInvariants()
	return a
}

func (a *application) note(format string, args ...any) {
	a.trace = append(a.trace, time.Now().Format("15:04:05.0 ")+fmt.Sprintf(format, args...))
}

// report logs the last events and all tasks.
func (a *application) report() {
	for _, line := range a.trace[max(0, len(a.trace)-40):] {
		a.t.Log(line)
	}
	for name, id := range a.ids {
		tasks, _ := a.tasks(id)
		slices.SortFunc(tasks, func(x, y swarm.Task) int { return x.CreatedAt.Compare(y.CreatedAt) })
		for _, t := range tasks {
			on := "no node"
			if m := a.machine(t.NodeID); m != nil {
				on = m.name
			}
			a.t.Logf("%s.%d of %s %v on %s: made %s, %s since %s, desired %s %s", name, t.Slot, t.Spec.ContainerSpec.Image,
				t.Spec.ContainerSpec.Env, on,
				t.CreatedAt.Format(time.TimeOnly), t.Status.State, t.Status.Timestamp.Format(time.TimeOnly), t.DesiredState, t.Status.Err)
		}
	}
}

// A release is a kind of change to a server.
type release string

const (
	none        release = "none"
	good        release = "good"
	absentImage release = "absent image"
	noPlace     release = "no place"
	unhealthy   release = "unhealthy"
)

// change updates a service, which the swarm must be able to acknowledge.
func (a *application) change(name string, edit func(*swarm.TaskSpec)) {
	a.await("the update is accepted", time.Minute, func() error {
		return a.update(a.ids[name], func(s *swarm.ServiceSpec) { edit(&s.TaskTemplate) })
	})
}

func (a *application) release(name string, kind release) {
	a.version++
	a.note("release %d of %s: %s", a.version, name, kind)
	a.change(name, func(t *swarm.TaskSpec) {
		t.ContainerSpec.Env = []string{"VERSION=" + strconv.Itoa(a.version)}
		if servers[name] == 0 {
			return
		}
		t.ContainerSpec.Image, t.ContainerSpec.Args, t.Placement = "web:1", nil, nil
		switch kind {
		case absentImage:
			t.ContainerSpec.Image = "absent:1"
		case noPlace:
			t.Placement = &swarm.Placement{Constraints: []string{"node.labels.typo==true"}}
		case unhealthy:
			t.ContainerSpec.Args = []string{"unhealthy"}
		case none, good:
		}
	})
}

// round plays one release and its faults, checks what is left, and repairs it.
func (a *application) round() {
	names := []string{"db", "cache", fencedName, "files", "web", "web", "edge"}
	name := names[a.dice.IntN(len(names))]
	kind := []release{none, good, absentImage, noPlace, unhealthy, unhealthy}[a.dice.IntN(6)]
	before := a.containers()
	a.release("migrate", good)
	a.await("the migration succeeds", time.Minute, a.migrated)
	a.release("job", good)
	if kind != none {
		a.release(name, kind)
	}
	a.sleep(time.Duration(a.dice.IntN(3)*a.dice.IntN(6000)) * time.Millisecond) // during the update, or when it has paused
	a.playOutages()
	a.await("the nodes are back", 2*time.Minute, a.nodesReady)
	a.sleep(20 * time.Second)
	if kind == unhealthy {
		a.note("the same release again")
		a.change(name, func(*swarm.TaskSpec) {})
		a.sleep(30 * time.Second)
	}
	a.checkSurvivors(before, name, kind)
	if kind != none && kind != good {
		a.wantNamed(name)
	}
	a.checkCopies()
	if kind != none {
		a.release(name, good)
	}
	a.await("the application is healthy again", 3*time.Minute, a.healthy)
	a.checkJob()
	a.stays("status names no problem", 5*time.Second, a.allClear)
}

// healthy checks that every service works, and that status agrees.
func (a *application) healthy() error {
	for name, want := range servers {
		var s swarm.Service
		if err := a.any("GET", "/services/"+a.ids[name], nil, &s); err != nil {
			return err
		}
		list := a.of(name)
		if len(list) != want || slices.ContainsFunc(list, func(c running) bool {
			return !slices.Equal(c.env, s.Spec.TaskTemplate.ContainerSpec.Env)
		}) {
			return fmt.Errorf("%s has %d containers, want %d of its latest version", name, len(list), want)
		}
		if s.UpdateStatus != nil && s.UpdateStatus.State != swarm.UpdateStateCompleted {
			return fmt.Errorf("%s: %s", name, s.UpdateStatus.Message)
		}
	}
	if n := len(a.of("agent")); n != len(a.machines) {
		return fmt.Errorf("the global service runs on %d nodes", n)
	}
	return errors.Join(a.completed("job"), a.nodesReady(), a.allClear())
}

// completed checks that the latest version of a service has a complete task.
func (a *application) completed(name string) error {
	var s swarm.Service
	if err := a.any("GET", "/services/"+a.ids[name], nil, &s); err != nil {
		return err
	}
	tasks, err := a.tasks(s.ID)
	if err == nil && !slices.ContainsFunc(tasks, func(t swarm.Task) bool {
		return t.Status.State == swarm.TaskStateComplete && slices.Equal(t.Spec.ContainerSpec.Env, s.Spec.TaskTemplate.ContainerSpec.Env)
	}) {
		err = fmt.Errorf("%s has not completed", name)
	}
	return err
}

// migrated checks that the migration has run, and that its update counts as a success.
func (a *application) migrated() error {
	var s swarm.Service
	err := errors.Join(a.completed("migrate"), a.any("GET", "/services/"+a.ids["migrate"], nil, &s))
	if err == nil && s.UpdateStatus != nil && s.UpdateStatus.State != swarm.UpdateStateCompleted {
		err = errors.New(s.UpdateStatus.Message)
	}
	return err
}
