package storage

import (
	"cmp"
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file checks that nothing deletes the last copy of some data as a side effect.

func (u *user) lastCopyCommands() map[string]func() error {
	return map[string]func() error{
		"assign, ignoring the standby": func() error {
			return u.withSlot(func(slot *skepv1.SlotVolumes) error { return u.assignWith(slot, pick(u, u.hosts...), true) })
		},
		"release, ignoring the standby": func() error {
			return u.withSlot(func(slot *skepv1.SlotVolumes) error { return u.releaseWith(slot, true) })
		},
		"recover a kept standby": func() error { return u.recoverKept(pick(u, "data", "logs")) },
		"fault: disk lost":       u.loseDisk,
		"fault: node dies during a move": func() error {
			return u.withSlot(func(slot *skepv1.SlotVolumes) error {
				if err := u.move(slot); err != nil {
					return err
				}
				for range pick(u, 0, 1, 2, 3) {
					u.pass(3 * time.Second)
				}
				h := pick(u, u.host(slot.GetCurrent().GetNodeId()), pick(u, u.hosts...))
				u.oracle.note("cut off %s", h.name)
				h.cut = true
				if u.state.View().Node(h.id) != nil {
					u.setNode(h, func(*api.Node) {})
				}
				return nil
			})
		},
	}
}

// loseDisk restarts the source of a standby without its volumes.
func (u *user) loseDisk() error {
	for _, g := range standby.Groups(u.state.View()) {
		h := u.host(g.Failover.GetFromNodeId())
		if g.Current.GetSeal() == nil || !g.SourceReady(u.state.View()) || len(transfers.List(u.state.View())) > 0 {
			continue
		}
		u.oracle.note("%s loses its disk", h.name)
		u.oracle.giveUp(h)
		clear(h.containers)
		clear(h.disks)
		h.changed()
		u.setNode(h, func(*api.Node) {})
		return nil
	}
	return errSkipped
}

func (u *user) recoverKept(name string) error {
	s := u.state.View()
	b, err := standby.FindKept(s, name)
	if err != nil {
		return err
	}
	t, err := standby.NewRecovery(s, b, name)
	if err != nil {
		return err
	}
	if !transfers.Covers(u.sealed[b.GetId()].seal, t) {
		if !u.restored {
			u.oracle.fail("the state offers a kept copy of %s that its node does not have", name)
		}
		return errSkipped
	}
	return u.transfer(t)
}

func (u *user) removeKept(name string) error {
	b, err := standby.FindKept(u.state.View(), name)
	if err != nil {
		return err
	}
	u.oracle.note("remove the kept standby on %s", b.GetNode())
	for _, volume := range standby.KeptVolumes(u.state.View(), b) {
		u.oracle.discard(u.sealed[b.GetId()].writes[volume])
	}
	return u.write(func(tx *store.Tx) error { return standby.Discard(tx, rand.Reader, b) })
}

// discard notes that a user has deleted or replaced some writes.
func (o *oracle) discard(writes []int) {
	for _, w := range writes {
		o.discarded[w] = true
	}
}

// checkExpendable checks that a standby which is deleted or overwritten is not the last reachable copy of a write. A restored
// state may not know what the standby has.
func (o *oracle) checkExpendable(s *store.Snapshot, b *skepv1.Standby) {
	if o.swarm.restored || s.Node(b.GetNodeId()) == nil {
		return
	}
	for _, v := range o.sealed[b.GetId()].seal.GetVolumes() {
		for _, w := range o.sealed[b.GetId()].writes[v.GetName()] {
			isReachable := slices.ContainsFunc(o.hosts, func(h *host) bool {
				return !h.cut && s.Node(h.id) != nil && h.disks[v.GetName()] != nil && slices.Contains(h.disks[v.GetName()].writes, w)
			})
			if !isReachable && !o.discarded[w] {
				o.fail("the standby on %s is given up, and has the last copy of write %d to %s", b.GetNode(), w, v.GetName())
			}
		}
	}
}

// wantRemedies checks the commands of each remedy of the problem or note with a code, and returns that.
func (u *user) wantRemedies(code string, want ...string) *skepv1.Problem {
	u.Helper()
	for _, p := range u.storageProblems() {
		if p.GetCode() != code {
			continue
		}
		var got []string
		for _, r := range p.GetRemedies() {
			var steps []string
			for _, step := range r.GetSteps() {
				steps = append(steps, cmp.Or(step.GetCommand(), step.GetAction().String()))
			}
			got = append(got, strings.Join(steps, "; "))
		}
		if !slices.Equal(got, want) {
			u.Fatalf("the remedies are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return p
	}
	u.Fatalf("status has no %s:\n%s", code, u.oracle.status())
	return nil
}

// wantWrites checks that the volume data on a host begins with some writes.
func (u *user) wantWrites(host string, want []int) {
	u.Helper()
	if got := u.host(host).disks["data"].writes; len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
		u.Fatalf("%s has the writes %v, want %v first", host, got, want)
	}
}

func TestLastCopy(t *testing.T) {
	const (
		failover = "POWER_OFF_NODE; skep volume failover db.1 --node-is-off"
		release  = "skep volume release db.1 --ignore-standby"
	)
	wantKept := func(u *user) *skepv1.Problem {
		u.Helper()
		u.settle()
		return u.wantRemedies(problemcode.StandbyKept, "skep volume recover data", "skep volume rm --standby data")
	}
	standbyScenario(t, "assign and release refuse", func(u *user) {
		u.change("n1", cut)
		u.wantRemedies(problemcode.VolumeWaiting, "START_NODE", failover, release)
		for _, err := range []error{u.assignOn(u.slot("db"), u.host("n2")), u.assignOn(u.slot("db"), u.host("n1")), u.release(u.slot("db"))} {
			if err == nil || !strings.Contains(err.Error(), "`skep volume failover db.1 --node-is-off`") || !strings.Contains(err.Error(), "--ignore-standby") {
				u.Errorf("got %v", err)
			}
		}
		u.completeFailover(true)
	})
	standbyScenario(t, "an ignored standby is kept beside a new one, and can be recovered", func(u *user) {
		writes := slices.Clone(u.host("n1").disks["data"].writes)
		u.change("n1", cut)
		u.must(u.assignWith(u.slot("db"), u.host("n3"), true))
		p := wantKept(u)
		u.wantStandbys("n2", "n2")
		u.must(u.follow(p, p.GetRemedies()[0]))
		u.wantOn("db", "n2")
		u.wantWrites("n2", writes)
		u.wantStandbys("n3")
	})
	standbyScenario(t, "the kept standby of one replica does not replace the data of another", func(u *user) {
		u.deploy(serviceSpec("db", 2, withStandby(nil), "data"))
		u.settle()
		second := volumes.Find(u.state.View(), "db", 2).GetCurrent()
		u.change("n1", cut)
		u.must(u.releaseWith(u.slot("db"), true))
		u.settle()
		if b, err := standby.FindKept(u.state.View(), "data"); err != nil {
			u.Fatal(err)
		} else if t, _ := standby.NewRecovery(u.state.View(), b, "data"); t.GetSlots()[0].GetSlot() != 1 || t.GetFromNodeId() == second.GetNodeId() {
			u.Errorf("the recovery is %v", t)
		}
	})
	standbyScenario(t, "a kept standby outlasts its service, until a user deletes it", func(u *user) {
		u.change("n1", cut)
		u.must(u.releaseWith(u.slot("db"), true))
		u.must(u.remove(u.service("db")))
		p := wantKept(u)
		u.must(u.follow(p, p.GetRemedies()[1]))
		u.wantStandbys()
	})
	standbyScenario(t, "a kept standby ends when its source returns", func(u *user) {
		u.change("n1", cut)
		u.must(u.assignWith(u.slot("db"), u.host("n3"), true))
		wantKept(u)
		u.change("n1", reconnect)
		u.wantStandbys("n2")
	})
	standbyScenario(t, "the returned source can be assigned, also if its data was restored there", func(u *user) {
		u.must(cmp.Or(u.backUp(u.slot("db")), u.restore(u.slot("db"))))
		u.settle()
		writes := slices.Clone(u.host("n1").disks["data"].writes)
		u.change("n1", cut)
		u.must(u.releaseWith(u.slot("db"), true))
		u.settle()
		u.change("n1", reconnect)
		u.must(u.assignOn(u.slot("db"), u.host("n1")))
		u.settle()
		u.wantOn("db", "n1")
		u.wantWrites("n1", writes)
	})
	standbyScenario(t, "the removal of the node keeps the standby of a service that has lost its label", func(u *user) {
		u.change("n1", cut)
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.must(u.removeHost(u.host("n1")))
		u.settle()
		u.wantStandbys("n2")
	})
	standbyScenario(t, "the source dies while a move copies", func(u *user) {
		u.must(u.moveTo("db", "n3"))
		u.change("n1", cut)
		p := u.wantRemedies(problemcode.VolumeWaiting, "START_NODE", "skep volume cancel db.1; "+failover, "skep volume cancel db.1; "+release)
		u.must(u.follow(p, p.GetRemedies()[1]))
		u.wantOn("db", "n2")
	})
	standbyScenario(t, "the source dies while a move holds the tasks", func(u *user) {
		const remove = "POWER_OFF_NODE; skep nodes rm n1; "
		u.must(u.moveTo("db", "n3"))
		u.pass(0)
		u.change("n1", cut)
		p := u.wantRemedies(problemcode.VolumeWaiting, "START_NODE", remove+"skep volume failover db.1 --node-is-off", remove+release)
		u.must(u.follow(p, p.GetRemedies()[1]))
		u.wantOn("db", "n2")
	})
	standbyScenario(t, "the node is up without its disk", func(u *user) {
		u.must(u.update("stop", u.service("db"), func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 0 })) // so that no task claims the volume
		u.settle()
		u.must(u.loseDisk())
		u.settle()
		p := u.wantRemedies(problemcode.StandbyAvailable, "REATTACH_DISK", "skep volume failover db.1", "skep volume assign db.1 n1 --ignore-standby")
		u.must(u.follow(p, p.GetRemedies()[1]))
		u.deploy(serviceSpec("db", 1, withStandby(nil), "data"))
		u.wantOn("db", "n2")
		u.wantNoProblem()
	})
}

func TestStartedEmpty(t *testing.T) {
	scenario(t, "the rollback comes first", func(u *user) {
		u.deploy(serviceSpec("db", 1, nil, "data2"))
		p := u.wantRemedies(problemcode.VolumeStartedEmpty, "skep rollback db --accept", "skep volume dismiss db")
		if p.GetSeverity() != health.Impaired {
			u.Errorf("the severity is %s", p.GetSeverity())
		}
		u.must(u.follow(p, p.GetRemedies()[0]))
		u.wantNoProblem()
	})
	scenario(t, "it lasts until it is dismissed, also if the image has files there", func(u *user) {
		u.seeded = true
		u.deploy(serviceSpec("db", 1, nil, "data2"))
		u.deploy(serviceSpec("db", 1, map[string]string{"a": "b"}, "data2"))
		p := u.wantRemedies(problemcode.VolumeStartedEmpty, "MOUNT_VOLUME", "skep volume dismiss db")
		u.must(u.follow(p, p.GetRemedies()[1]))
		u.wantStatus()
	})
	scenario(t, "a volume that has data already is a note", func(u *user) {
		u.change("n1", byHand("data2"))
		u.deploy(serviceSpec("db", 1, nil, "data2"))
		u.wantNoProblem()
		u.wantRemedies(problemcode.VolumeUnused, "skep rollback db --accept", "skep volume dismiss db", "skep volume rm data")
	})
	scenario(t, "so is that of a service whose data can be rebuilt", func(u *user) {
		u.deploy(serviceSpec("db", 1, optOut, "data2"))
		u.wantNoProblem()
	})
}
