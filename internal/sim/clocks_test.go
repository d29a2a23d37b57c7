package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/platform/enroll"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// clock is a machine's wall clock. Once it is wrong, it is repeatedly set to a different time on each machine, and
// drifts in between. Timers stay correct, as on real machines.
type clock struct {
	seed, machine uint64
	most          atomic.Int64 // maximum error, a time.Duration
	off           atomic.Int64 // constant error, a time.Duration
}

// now returns the machine's wall-clock time.
func (c *clock) now() time.Time {
	const period = 20 * time.Second
	now, most := time.Now().Add(time.Duration(c.off.Load())), time.Duration(c.most.Load())
	if most == 0 {
		return now
	}
	shifted := now.Add(time.Duration(c.machine) * 7 * time.Second) // they are not set together
	turn := shifted.Truncate(period)
	random := rand.New(rand.NewPCG(c.seed<<8|c.machine, uint64(turn.Unix())))
	// Small errors are as likely as large ones: they expose different bugs.
	off := time.Duration(float64(most) * (2*random.Float64() - 1) * []float64{1, 0.1, 0.001}[random.IntN(3)])
	drift := time.Duration(float64(shifted.Sub(turn)) * (random.Float64() - 0.5) / 10)
	return now.Add(max(-most, min(off+drift, most)))
}

// wrongClocks skews the clocks of all machines by up to most from now on.
func (w *world) wrongClocks(most time.Duration) {
	for _, m := range w.machines {
		m.clock.most.Store(int64(most))
	}
}

// foundLongAgo creates a swarm whose certificates are a month old, so that they stay valid for clocks that are hours
// off.
func (w *world) foundLongAgo(managers int) {
	for _, m := range w.machines {
		m.clock.off.Store(int64(-30 * 24 * time.Hour))
	}
	w.initSwarm(managers)
	for _, m := range w.machines {
		m.clock.off.Store(0)
	}
}

// attempts returns all tasks of a service that are still in its history.
func (w *world) attempts(id string) []swarm.Task {
	w.t.Helper()
	tasks, err := w.tasks(id)
	if err != nil {
		w.t.Fatal(err)
	}
	return tasks
}

// nextLeader forces a leader change, and returns once all managers are reachable.
func (w *world) nextLeader() {
	w.t.Helper()
	old := w.leader()
	old.kill()
	w.await("another manager leads", 20*time.Second, func() error {
		if now := w.leader(); now == old {
			return fmt.Errorf("%s still leads", now.name)
		}
		return nil
	})
	old.start()
	w.await("all managers are reachable again", time.Minute, w.nodesReady)
}

// TestRestartsByWrongClocks checks that an exited task restarts after its delay regardless of clock skew, and that a
// leader change does not create a second one.
func TestRestartsByWrongClocks(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 31, 5, func(w *world) {
		w.foundLongAgo(3)
		w.wrongClocks(24 * time.Hour)
		const delay = 10 * time.Second
		spec := service("web", 4)
		spec.TaskTemplate.RestartPolicy.Delay = new(time.Duration)
		*spec.TaskTemplate.RestartPolicy.Delay = delay
		id := w.mustCreate(spec)
		w.await("it runs", time.Minute, w.converged)
		for round := range 6 {
			victim := w.containers()[round%4]
			if err := victim.on.engine.Kill(context.Background(), victim.container, "KILL"); err != nil {
				t.Fatal(err)
			}
			ended := time.Now()
			if round%2 == 1 {
				w.sleep(time.Second)
				w.nextLeader()
			}
			w.await("it is replaced", 3*delay, func() error {
				if n := len(w.containers()); n != 4 {
					return fmt.Errorf("%d containers run", n)
				}
				return nil
			})
			// A new leader knows the exit time only from the old leader's clock, so the delay may be shorter, or restart at
			// most once.
			least, most := delay-time.Second, delay+3*time.Second
			if round%2 == 1 {
				least, most = 0, 2*delay+5*time.Second
			}
			took := time.Since(ended)
			t.Logf("round %d: the task was back after %v", round, took)
			if took < least || took > most {
				t.Errorf("round %d: the task was back after %v, want %v", round, took, delay)
			}
		}
		w.await("the swarm is healthy", time.Minute, w.converged)
		if n := len(w.attempts(id)); n != 4+6 {
			t.Errorf("%d tasks were created, want 4 and 6 replacements", n)
		}
	})
}

// TestUpdatesByWrongClocks checks that an update replaces each task once and finishes, honoring its delay and monitor
// period across leader changes.
func TestUpdatesByWrongClocks(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 32, 5, func(w *world) {
		w.foundLongAgo(3)
		w.wrongClocks(24 * time.Hour)
		spec := service("web", 4)
		spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: 3 * time.Second, Monitor: 4 * time.Second}
		id := w.mustCreate(spec)
		w.await("it runs", time.Minute, w.converged)
		for round := range 4 {
			version := fmt.Sprint("VERSION=", round)
			if err := w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env = []string{version} }); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			if round%2 == 1 {
				w.sleep(5 * time.Second)
				w.nextLeader()
			}
			w.await("the update completes", 2*time.Minute, func() error {
				var s swarm.Service
				if err := w.any("GET", "/services/"+id, nil, &s); err != nil {
					return err
				}
				if s.UpdateStatus == nil || s.UpdateStatus.State != swarm.UpdateStateCompleted {
					return fmt.Errorf("update status %+v", s.UpdateStatus)
				}
				return w.converged()
			})
			// Four times the delay or the monitor period, whichever is longer, plus the tasks' start times.
			if took := time.Since(began); took < 9*time.Second || took > time.Minute {
				t.Errorf("round %d took %v", round, took)
			}
			made := 0
			for _, task := range w.attempts(id) {
				if slices.Contains(task.Spec.ContainerSpec.Env, version) {
					made++
				}
			}
			if made != 4 {
				t.Errorf("round %d made %d tasks, want 4", round, made)
			}
		}
	})
}

// TestTokensByWrongClocks checks that a join token is valid for its lifetime, plus or minus the managers' clock skew
// at creation and at use.
func TestTokensByWrongClocks(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 33, 3, func(w *world) {
		w.initSwarm(3)
		const life, wrong = 4 * time.Minute, 20 * time.Second
		w.wrongClocks(wrong)
		for round := range 2 {
			var made struct{ Token string }
			request := map[string]string{"role": "worker", "ttl": fmt.Sprint(life.Seconds(), "s")}
			if err := w.any("POST", "/skep/v1/tokens", request, &made); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			join := func() error {
				host := w.net.Host(fmt.Sprintf("10.0.1.%d", round+1))
				machine := wire.Machine{Network: host}
				_, err := enroll.Join(context.Background(), machine, w.leader().ip+":2377", made.Token, enroll.DataPath{}, api.NodeSpec_ACTIVE)
				return err
			}
			time.Sleep(life - 2*wrong - time.Minute)
			if err := join(); err != nil {
				t.Errorf("after %v of %v: %v", time.Since(began), life, err)
			}
			old := w.leader()
			old.kill()
			time.Sleep(10 * time.Second)
			old.start()
			time.Sleep(time.Until(began.Add(life + 2*wrong)))
			if err := join(); err == nil || !strings.Contains(err.Error(), "expired") {
				t.Errorf("after %v of %v: %v", time.Since(began), life, err)
			}
		}
	})
}

// TestCertificatesByWrongClocks checks that with clocks minutes off, one-hour certificates are renewed in time, the
// root rotates, machines join and leave, and no node ever goes down.
func TestCertificatesByWrongClocks(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 34, 4, func(w *world) {
		for _, m := range w.machines {
			m.clock.most.Store(int64(20 * time.Minute))
		}
		w.initSwarm(3)
		w.mustCreate(service("web", 4))
		w.await("it runs", time.Minute, w.converged)
		w.updateSwarm(func(s *swarm.Spec) {
			s.CAConfig.NodeCertExpiry = time.Hour
			s.CAConfig.ForceRotate++
		})
		w.await("all have certificates of the new root", 5*time.Minute, func() error {
			var now swarm.Swarm
			if err := w.any("GET", "/swarm", nil, &now); err != nil {
				return err
			}
			if now.RootRotationInProgress {
				return fmt.Errorf("the root is being replaced")
			}
			return w.converged()
		})
		rotated := map[*machine]string{}
		for _, m := range w.machines {
			rotated[m] = m.certificate().SerialNumber.String()
		}
		for range 3 { // a certificate is renewed within 36 minutes, plus or minus the skew
			for _, m := range w.machines {
				m.clock.off.Add(int64(15 * time.Minute))
			}
			w.sleep(6 * time.Minute) // nodes check their clock every 5 minutes
			w.await("all nodes are ready", 10*time.Second, w.converged)
			w.nextLeader()
		}
		for _, m := range w.machines {
			if m.certificate().SerialNumber.String() == rotated[m] {
				t.Errorf("%s has not renewed its certificate", m.name)
			}
		}
	})
}

// TestClockHoursOff checks that a node whose clock is too far off for certificates reports both times, and recovers
// once the clock is set. The other nodes keep working.
func TestClockHoursOff(t *testing.T) {
	slow.Skip(t)
	for _, off := range []time.Duration{-26 * time.Hour, 100 * 24 * time.Hour} {
		t.Run(off.String(), func(t *testing.T) {
			inWorld(t, 35, 4, func(w *world) {
				w.initSwarm(3)
				w.mustCreate(service("web", 4))
				w.await("it runs", time.Minute, w.converged)
				w.watch.stop()
				for _, m := range []*machine{w.machines[3], w.machines[2]} {
					m.halt()
					m.clock.off.Store(int64(off))
					m.start()
					want := m.clock.now().UTC().Format("2006-01-02")
					w.await(m.name+" reports its clock skew", 2*time.Minute, func() error {
						if info := m.local(); !strings.Contains(info.Error, "clock says "+want) ||
							!strings.Contains(info.Error, time.Now().UTC().Format("2006-01-02")) {
							return fmt.Errorf("it says %q", info.Error)
						}
						return nil
					})
					if err := w.machines[0].call("GET", "/services", nil, nil); err != nil {
						t.Errorf("the other nodes stopped working: %v", err)
					}
					m.clock.off.Store(0)
					w.await(m.name+" is back", 2*time.Minute, func() error {
						if info := m.local(); info.Error != "" {
							return fmt.Errorf("it says %q", info.Error)
						}
						return w.converged()
					})
				}
			})
		})
	}
}
