package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// A node that fails after it has received its certificate removes its entry, and can join again.
func TestLateJoinFailure(t *testing.T) {
	slow.Skip(t)
	for _, c := range []struct {
		name    string
		manager bool
		// obstacle is a directory in the place of a file, or the reverse, below the node's swarm directory.
		obstacle string
	}{
		{name: "worker cannot store its state", obstacle: "docker-state.json/file"},
		{name: "worker cannot start its agent", obstacle: "worker"},
		{name: "manager cannot start its agent", manager: true, obstacle: "worker"},
		{name: "manager cannot write its raft log", manager: true, obstacle: "raft"},
	} {
		t.Run(c.name, func(t *testing.T) {
			inWorld(t, 14, 3, func(w *world) {
				first, second, m := w.machines[0], w.machines[1], w.machines[2]
				first.must("POST", "/swarm/init", swarm.InitRequest{ListenAddr: first.ip + ":2377", AdvertiseAddr: first.ip}, &first.id)
				var cluster swarm.Swarm
				first.must("GET", "/swarm", nil, &cluster)
				request := func(m, through *machine, token string) swarm.JoinRequest {
					return swarm.JoinRequest{ListenAddr: m.ip + ":2377", AdvertiseAddr: m.ip, RemoteAddrs: []string{through.ip}, JoinToken: token}
				}
				second.must("POST", "/swarm/join", request(second, first, cluster.JoinTokens.Manager), nil)
				join := request(m, second, cluster.JoinTokens.Worker) // through a manager that does not lead
				if c.manager {
					join.JoinToken = cluster.JoinTokens.Manager
				}

				dir := filepath.Join(m.dir, "data", "swarm")
				obstacle := filepath.Join(dir, c.obstacle)
				w.check(os.MkdirAll(filepath.Dir(obstacle), 0o700))
				w.check(os.WriteFile(obstacle, nil, 0o600))
				err := m.call("POST", "/swarm/join", join, nil)
				t.Log(err)
				if err == nil || strings.Contains(err.Error(), "may still list") {
					t.Errorf("the join returned %v", err)
				}
				w.check(first.listsNodes(2))

				w.check(os.RemoveAll(filepath.Join(dir, strings.Split(c.obstacle, "/")[0])))
				m.must("POST", "/swarm/join", join, nil)
				w.sleep(time.Second)
				w.check(first.listsNodes(3))
			})
		})
	}
}

func (m *machine) listsNodes(want int) error {
	var nodes []swarm.Node
	if m.must("GET", "/nodes", nil, &nodes); len(nodes) != want {
		return fmt.Errorf("the swarm has %d nodes, want %d", len(nodes), want)
	}
	return nil
}
