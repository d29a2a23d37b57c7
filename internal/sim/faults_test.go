package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// local returns the swarm state that the machine's own daemon reports.
func (m *machine) local() swarm.Info {
	var info struct{ Swarm swarm.Info }
	m.must("GET", "/info", nil, &info)
	return info.Swarm
}

// A manager whose port is taken, or whose address appears late, joins its swarm without a restart of the daemon.
func TestListenAddressComesLate(t *testing.T) {
	inWorld(t, 30, 1, func(w *world) {
		w.initSwarm(1)
		w.mustCreate(service("web", 2))
		w.await("it runs", time.Minute, w.converged)
		w.watch.stop()
		m := w.machines[0]
		m.halt()
		w.net.SetDown(m.ip, false)
		taken, err := w.net.Host(m.ip).Listen(t.Context(), m.ip+":2377")
		if err != nil {
			t.Fatal(err)
		}
		m.start()
		w.sleep(time.Minute)
		if info := m.local(); info.LocalNodeState != swarm.LocalNodeStateError || info.ControlAvailable ||
			!strings.Contains(info.Error, "listen") {
			t.Errorf("while its port is taken the node reports %s, %v, %q", info.LocalNodeState, info.ControlAvailable, info.Error)
		}
		if err := taken.Close(); err != nil {
			t.Fatal(err)
		}
		w.await("the node joins by itself", 20*time.Second, func() error {
			if info := m.local(); info.LocalNodeState != swarm.LocalNodeStateActive || !info.ControlAvailable || info.Error != "" {
				return fmt.Errorf("%s, %q", info.LocalNodeState, info.Error)
			}
			return w.converged()
		})
	})
}

// A promoted node reports that it is a manager only after the others have added it.
func TestPromotedNodeReportsRoleAfterJoining(t *testing.T) {
	inWorld(t, 31, 2, func(w *world) {
		w.initSwarm(1)
		m := w.machines[1]
		w.net.SetDelay(50*time.Millisecond, 100*time.Millisecond)
		u := newUser(w, 31)
		if err := u.changeNode(m, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager }); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(time.Minute); !m.local().ControlAvailable; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("it does not become a manager")
			}
		}
		if err := m.call("GET", "/nodes", nil, nil); err != nil {
			t.Errorf("it reports that it is a manager, and returns %v", err)
		}
		if err := u.changeNode(m, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker }); err != nil {
			t.Errorf("it reports that it is a manager, and cannot be demoted: %v", err)
		}
	})
}

// damage is a kind of file corruption.
type damage struct {
	name  string
	apply func(path string) error
}

func damages(random *rand.Rand) []damage {
	edit := func(change func([]byte) []byte) func(string) error {
		return func(path string) error {
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			return os.WriteFile(path, change(data), 0o600)
		}
	}
	return []damage{
		{"cut in half", edit(func(d []byte) []byte { return d[:len(d)/2] })},
		{"emptied", edit(func([]byte) []byte { return nil })},
		{"one bit flipped", edit(func(d []byte) []byte {
			if len(d) > 0 {
				d[random.IntN(len(d))] ^= 1 << random.IntN(8)
			}
			return d
		})},
		{"removed", os.Remove},
	}
}

// Whatever happens to one of a node's swarm files, its daemon starts, and reports the problem if it cannot repair it.
// The containers keep running.
func TestDamagedFiles(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 32, 3, func(w *world) {
		w.initSwarm(1)
		w.mustCreate(service("web", 6))
		w.await("it runs", time.Minute, w.converged)
		w.watch.stop()
		random := rand.New(rand.NewPCG(32, 5))
		for _, m := range []*machine{w.machines[0], w.machines[1]} {
			m.halt()
			whole := filepath.Join(m.dir, "data", "swarm")
			image := m.dir + ".whole"
			if err := copyTree(whole, image); err != nil {
				t.Fatal(err)
			}
			containers := len(w.containers())
			all := damages(random)
			for i, path := range filesOf(t, image) {
				for _, d := range []damage{all[i%3], all[3]} {
					if strings.HasPrefix(path, "raft/") && d.name != "removed" {
						continue // the log's own tests cover its losses
					}
					if err := errors.Join(os.RemoveAll(whole), copyTree(image, whole), d.apply(filepath.Join(whole, path))); err != nil {
						t.Fatal(err)
					}
					synctest.Wait() // the previous daemon has released its directory
					m.start()
					w.sleep(5 * time.Second)
					what := fmt.Sprintf("%s of %s %s", path, m.name, d.name)
					info := m.local()
					switch {
					case info.LocalNodeState == swarm.LocalNodeStateActive:
						var services []swarm.Service
						if err := w.machines[0].call("GET", "/services", nil, &services); m == w.machines[0] && (err != nil || len(services) != 1) {
							t.Errorf("%s: services are %v, %v", what, services, err)
						}
					case info.LocalNodeState != swarm.LocalNodeStateError || info.Error == "":
						t.Errorf("%s: the node is %s without a reason", what, info.LocalNodeState)
					}
					if n := len(w.containers()); n < containers { // those of a lost worker run twice
						t.Errorf("%s: %d containers, were %d", what, n, containers)
					}
					m.halt()
				}
			}
			if err := errors.Join(os.RemoveAll(whole), os.Rename(image, whole)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			m.start()
			w.await("the swarm is healthy again", time.Minute, w.converged)
		}
	})
}

// filesOf lists the files below a directory, relative to it.
func filesOf(t *testing.T, dir string) (files []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		files = append(files, rel)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(files)
	return files
}
