package sim

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// Repeated promotions and demotions leave every node with the right role.
func TestRolesChange(t *testing.T) {
	inWorld(t, 9, 5, func(w *world) {
		w.initSwarm(3)
		w.mustCreate(service("web", 6))
		w.await("it runs", time.Minute, w.converged)
		u := newUser(w, 9)
		for i, to := range []swarm.NodeRole{
			3: swarm.NodeRoleManager, 0: swarm.NodeRoleWorker, 4: swarm.NodeRoleManager, 1: swarm.NodeRoleWorker,
		} {
			if to == "" {
				continue
			}
			w.await("the role can be given", time.Minute, func() error {
				return u.changeNode(w.machines[i], func(s *swarm.NodeSpec) { s.Role = to })
			})
			w.await("it has the role", 2*time.Minute, w.converged)
		}
		w.leader().kill() // the workers must have learned of the other managers by now
		w.await("there is a new leader", 20*time.Second, func() error {
			_, err := w.create(service("late", 2))
			return err
		})
	})
}

// The only manager is demoted right after another node is promoted. The workers must find the new manager quickly.
func TestManagerReplacedAtOnce(t *testing.T) {
	inWorld(t, 9, 3, func(w *world) {
		w.initSwarm(1)
		worker := w.machines[2]
		w.await("all nodes are ready", time.Minute, worker.isReady)
		u := newUser(w, 0)
		if err := u.changeNode(w.machines[1], func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager }); err != nil {
			t.Fatal(err)
		}
		for n, end := (swarm.Node{}), time.Now().Add(time.Minute); n.ManagerStatus == nil && time.Now().Before(end); {
			w.machines[0].must("GET", "/nodes/"+w.machines[1].id, nil, &n)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(20 * time.Millisecond)
		var info struct{ Swarm swarm.Info }
		worker.must("GET", "/info", nil, &info)
		if len(info.Swarm.RemoteManagers) != 2 {
			t.Errorf("the worker knows of the managers %v", info.Swarm.RemoteManagers)
		}
		w.setRole(w.machines[0], swarm.NodeRoleWorker)
		w.await("all have their roles", 10*time.Second, w.converged)
	})
}

// A promoted node needs the unlock key and raft membership from a manager. It must not keep choosing managers that are
// down.
func TestPromotedWhileManagersAreDown(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 9, 9, func(w *world) {
		w.initSwarm(5)
		w.machines[3].kill()
		w.machines[4].kill()
		for _, m := range w.machines[5:] {
			w.await("it has a session", time.Minute, m.isReady)
			w.sleep(10 * time.Second)
			start := time.Now()
			w.setRole(m, swarm.NodeRoleManager)
			if took := time.Since(start); took > 1500*time.Millisecond {
				t.Errorf("%s became a manager after %v", m.name, took)
			}
		}
	})
}

// setRole changes a machine's role, and waits until the raft membership reflects it. A stopped machine cannot join.
func (w *world) setRole(m *machine, to swarm.NodeRole) {
	w.t.Helper()
	u := newUser(w, 0)
	w.await("the role can be given", time.Minute, func() error {
		return u.changeNode(m, func(s *swarm.NodeSpec) { s.Role = to })
	})
	w.await("the managers know it", time.Minute, func() error {
		var n swarm.Node
		err := w.any("GET", "/nodes/"+m.id, nil, &n)
		if err == nil && (n.ManagerStatus != nil) != (to == swarm.NodeRoleManager && m.running()) {
			err = fmt.Errorf("%s is not a %s yet", m.name, to)
		}
		return err
	})
}

// role is the role in the machine's certificate on disk.
func (m *machine) role() string { return m.certificate().Subject.OrganizationalUnit[0] }

// A demoted manager's daemon dies after it has left the raft cluster and before it has its new certificate. It must
// not rejoin as an unreachable manager that counts for the quorum.
func TestDemotedManagerDiesBeforeItsCertificate(t *testing.T) {
	inWorld(t, 10, 4, func(w *world) {
		w.initSwarm(3)
		w.mustCreate(service("web", 4))
		w.await("it runs", time.Minute, w.converged)
		m := w.machines[2]
		m.kill()
		w.setRole(m, swarm.NodeRoleWorker)
		m.start()
		raft := filepath.Join(m.dir, "data", "swarm", "raft")
		for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
			if _, err := os.Stat(raft); errors.Is(err, fs.ErrNotExist) {
				break
			}
			if time.Now().After(end) {
				t.Fatal("it does not notice that it was demoted")
			}
		}
		if m.role() != pki.ManagerRole {
			t.Fatalf("it is a %s already", m.role())
		}
		m.kill()
		m.start()
		w.await("the swarm is healthy", time.Minute, w.converged)
		w.sleep(5 * time.Second)
		w.await("the swarm stays healthy", time.Millisecond, w.converged)
		if m.role() != pki.WorkerRole {
			t.Errorf("it is a %s", m.role())
		}
	})
}

// A manager that is down while it is demoted and promoted again must recover, instead of requesting a worker's
// certificate forever.
func TestManagerAwayWhileDemotedAndPromoted(t *testing.T) {
	inWorld(t, 11, 4, func(w *world) {
		w.initSwarm(3)
		w.mustCreate(service("web", 4))
		w.await("it runs", time.Minute, w.converged)
		m := w.machines[2]
		m.kill()
		w.setRole(m, swarm.NodeRoleWorker)
		w.setRole(m, swarm.NodeRoleManager)
		m.start()
		w.await("the swarm is healthy", time.Minute, w.converged)
		if m.role() != pki.ManagerRole {
			t.Errorf("it is a %s", m.role())
		}
	})
}

// A worker is promoted, and the managers are gone before it can join them. Its agent must keep running, and it must
// retry.
func TestPromotedNodeReachesNoManager(t *testing.T) {
	inWorld(t, 12, 4, func(w *world) {
		w.initSwarm(3)
		w.mustCreate(service("web", 4))
		w.await("it runs", time.Minute, w.converged)
		w.net.SetDelay(100*time.Millisecond, 101*time.Millisecond) // the certificate arrives well before the response to the next call
		u, m := newUser(w, 12), w.machines[3]
		if err := u.changeNode(m, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager }); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(time.Minute); m.role() != pki.ManagerRole; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("it does not become a manager")
			}
		}
		// One is left: it responds that there is no leader; the others do not respond.
		w.leader().kill()
		for _, other := range w.machines[:3] {
			if other.running() {
				other.kill()
				break
			}
		}
		w.sleep(time.Minute)
		w.net.SetDelay(100*time.Microsecond, time.Millisecond)
		for _, other := range w.machines[:3] {
			if !other.running() {
				other.start()
			}
		}
		w.await("the swarm is healthy", 2*time.Minute, w.converged)
	})
}

// A node that joins as a manager with an unreachable address gets an error, and leaves no node behind.
func TestJoinAsUnreachableManager(t *testing.T) {
	inWorld(t, 13, 2, func(w *world) {
		first, m := w.machines[0], w.machines[1]
		first.must("POST", "/swarm/init", swarm.InitRequest{ListenAddr: first.ip + ":2377", AdvertiseAddr: first.ip}, &first.id)
		var cluster swarm.Swarm
		first.must("GET", "/swarm", nil, &cluster)
		join := swarm.JoinRequest{
			ListenAddr: m.ip + ":2377", AdvertiseAddr: "10.0.0.99", RemoteAddrs: []string{first.ip + ":2377"}, JoinToken: cluster.JoinTokens.Manager,
		}
		if err := m.call("POST", "/swarm/join", join, nil); err == nil ||
			!strings.Contains(err.Error(), "the manager cannot be reached at its address") {
			t.Errorf("joined with an unreachable address: %v", err)
		}
		var info struct{ Swarm swarm.Info }
		m.must("GET", "/info", nil, &info)
		if info.Swarm.LocalNodeState != swarm.LocalNodeStateInactive {
			t.Errorf("it is %s now", info.Swarm.LocalNodeState)
		}
		var nodes []swarm.Node
		if first.must("GET", "/nodes", nil, &nodes); len(nodes) != 1 {
			t.Errorf("the swarm has %d nodes after the failed join", len(nodes))
		}
		join.AdvertiseAddr = m.ip
		m.must("POST", "/swarm/join", join, nil)
	})
}

// A manager that was removed while it was off learns that from the others, although it has no leader.
func TestRemovedManagerReturns(t *testing.T) {
	inWorld(t, 94, 3, func(w *world) {
		w.initSwarm(3)
		gone := w.machines[2]
		gone.powerOff()
		w.setRole(gone, swarm.NodeRoleWorker)
		w.await("it is removed", time.Minute, func() error { return w.any("DELETE", "/nodes/"+gone.id+"?force=1", nil, nil) })
		gone.start()
		w.await("it says so", time.Minute, func() error {
			var info struct{ Swarm swarm.Info }
			if err := gone.call("GET", "/info", nil, &info); err != nil || !strings.Contains(info.Swarm.Error, "was removed from the swarm") {
				return errors.Join(err, fmt.Errorf("its error is %q", info.Swarm.Error))
			}
			return nil
		})
	})
}
