package storage

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

// leaveSlot2 gives the service web one replica, in slot 2, while slot 1 has older data on another node. It returns the
// node of that replica.
func (u *user) leaveSlot2(source string) string {
	u.Helper()
	optOut := map[string]string{volumespec.StayLabel: "false"}
	u.deploy(serviceSpec("web", 2, optOut, source))
	u.scaleDuringOutage(serviceSpec("web", 1, optOut, source))
	u.deploy(serviceSpec("web", 1, nil, source))
	u.wantOnlySlot(2)
	return volumes.Find(u.state.View(), "web", 2).GetCurrent().GetHostname()
}

// scaleDuringOutage deploys a spec of web while the node of its slot 1 is down.
func (u *user) scaleDuringOutage(spec *api.ServiceSpec) {
	u.Helper()
	h := u.host(u.slot("web").GetCurrent().GetHostname())
	u.setNode(h, func(n *api.Node) { cut(h, n); n.Status = h.node().GetStatus() })
	u.deploy(spec)
	u.change(h.name, reconnect)
}

func (u *user) wantOnlySlot(want uint64) {
	u.Helper()
	for number := range uint64(5) {
		if n := len(volumes.Wanted(u.state.View(), &skepv1.Slot{Service: "web", Slot: number})); (n > 0) != (number == want) {
			u.Fatalf("slot %d has %d tasks, and the only replica should be in slot %d", number, n, want)
		}
	}
}

func TestOnlyReplicaKeepsItsData(t *testing.T) {
	scale := func(counts ...uint64) func(*user, string) {
		return func(u *user, source string) {
			for _, n := range counts {
				u.deploy(serviceSpec("web", n, nil, source))
			}
		}
	}
	for name, change := range map[string]func(*user, string){
		"scaled up":      scale(3, 2),
		"scaled to zero": scale(0),
		"up from zero":   scale(0, 2),
		"removed":        func(u *user, _ string) { u.must(u.remove(u.service("web"))); u.settle() },
	} {
		for _, source := range []string{"logs", "own{{.Task.Slot}}"} {
			scenario(t, name+" with "+source, func(u *user) {
				node := u.leaveSlot2(source)
				change(u, source)
				u.unlocked(func() { u.stop(); u.lead() })
				u.deploy(serviceSpec("web", 1, nil, source))
				u.wantOnlySlot(2)
				u.wantOn("web", node)
			})
		}
	}
	for _, source := range []string{"logs", "own{{.Task.Slot}}"} {
		scenario(t, "renamed with "+source, func(u *user) {
			node := u.leaveSlot2(source)
			u.must(u.remove(u.service("web")))
			u.deploy(serviceSpec("app", 1, nil, source))
			u.wantOn("app", node)
		})
	}
	scenario(t, "renamed while it is scaled up", func(u *user) {
		const source = "own{{.Task.Slot}}"
		node := u.leaveSlot2(source)
		u.must(u.remove(u.service("web")))
		u.deploy(serviceSpec("app", 3, nil, source))
		u.deploy(serviceSpec("app", 1, nil, source))
		u.wantOn("app", node)
	})
	scenario(t, "it never had only one replica", func(u *user) {
		scale(3)(u, "logs")
		u.scaleDuringOutage(serviceSpec("web", 2, nil, "logs"))
		scale(3, 1)(u, "logs")
		u.wantOnlySlot(2)
	})
	scenario(t, "the node of a removed slot is lost", func(u *user) {
		const source = "own{{.Task.Slot}}"
		u.leaveSlot2(source)
		lost := u.slot("web").GetCurrent()
		u.change(lost.GetHostname(), cut)
		u.must(u.write(func(tx *store.Tx) error { return tx.Remove(model.Nodes, lost.GetNodeId()) })) // as a restore of the swarm does
		if text := u.oracle.status(); strings.Contains(text, "web.1") {
			u.Errorf("status says:\n%s", text)
		}
	})
	scenario(t, "a reader follows it", func(u *user) {
		node := u.leaveSlot2("logs")
		u.deploy(serviceSpec("app", 1, nil, "logs:ro"))
		u.wantOn("app", node)
	})
	scenario(t, "commands and backups are for its data", func(u *user) {
		u.leaveSlot2("own{{.Task.Slot}}")
		s := u.state.View()
		command, err := jobs.CommandSpec(s, u.service("web"), &skepv1.RunCommandRequest{Command: []string{"migrate"}}, "x")
		u.must(err)
		if source := command.GetTask().GetContainer().GetMounts()[0].GetSource(); source != "own2" {
			u.Errorf("a command mounts %s", source)
		}
		if slot, err := volumes.Resolve(s, "web"); slot.GetSlot() != 2 {
			u.Errorf("the name of the service means %v: %v", slot, err)
		}
		if !volumes.Surplus(s, u.slot("web")) {
			u.Error("backups expect a task in slot 1")
		}
	})
	scenario(t, "scaled down in steps during an outage", func(u *user) {
		scale(1, 3)(u, "logs")
		u.scaleDuringOutage(serviceSpec("web", 2, nil, "logs"))
		scale(1)(u, "logs")
		u.wantOnlySlot(1)
	})
	scenario(t, "released after its removal", func(u *user) {
		u.leaveSlot2("logs")
		u.must(u.remove(u.service("web")))
		u.settle()
		u.must(u.release(volumes.Find(u.state.View(), "web", 2)))
		scale(1)(u, "logs")
		u.wantOnlySlot(1)
	})
}
