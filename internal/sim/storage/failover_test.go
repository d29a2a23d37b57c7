package storage

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// standbyScenario is scenario with a standby of db on n2.
func standbyScenario(t *testing.T, name string, test func(u *user)) {
	t.Helper()
	scenario(t, name, func(u *user) {
		u.deploy(serviceSpec("db", 1, withStandby(nil), "data"))
		u.wantStandbys("n2")
		test(u)
	})
}

// wantStandbys checks which nodes have a complete copy.
func (u *user) wantStandbys(want ...string) {
	u.Helper()
	var got []string
	for _, b := range transfers.Standbys(u.state.View()) {
		if b.GetSeal() != nil {
			got = append(got, b.GetNode())
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		u.Fatalf("the standbys are on %v, want %v\n%s", got, want, u.oracle.status())
	}
}

func (u *user) wantFailoverRefused(nodeIsOff bool, text string) {
	u.Helper()
	if err := u.failOver(u.slot("db"), nodeIsOff); err == nil || !strings.Contains(err.Error(), text) {
		u.Fatalf("the failover: %v, want a refusal with %q", err, text)
	}
}

func (u *user) completeFailover(nodeIsOff bool) {
	u.Helper()
	u.must(u.failOver(u.slot("db"), nodeIsOff))
	u.settle()
	u.wantOn("db", "n2")
}

func TestFailover(t *testing.T) {
	standbyScenario(t, "it needs a command, and takes all users and their volumes", func(u *user) {
		u.deploy(serviceSpec("web", 1, nil, "data:ro", "logs"))
		u.wantFailoverRefused(true, "skep volume move db.1")
		u.change("n1", cut)
		u.wantOn("db")
		u.wantStatus("`skep volume failover db.1 --node-is-off`", "standby copy on node n2", "before the outage")
		u.wantFailoverRefused(false, "may still run on node n1")
		u.completeFailover(true)
		u.wantOn("web", "n2")
		u.wantStandbys("n3")
		u.wantFailoverRefused(true, "is done already")
	})
	standbyScenario(t, "all users go back together", func(u *user) {
		u.deploy(serviceSpec("web", 1, nil, "data", "logs"), serviceSpec("app", 1, nil, "logs"))
		u.change("n1", cut)
		u.completeFailover(true)
		u.change("n1", reconnect)
		u.wantStatus("Node n1 keeps the old data of volume data, logs")
		u.must(u.assignOn(u.slot("db"), u.host("n1")))
		u.settle()
		for _, service := range []string{"db", "web", "app"} {
			u.wantOn(service, "n1")
		}
		u.wantStatus("db.1 has two copies of volume data: it uses the one on node n1, and left its other data on node n2")
		for _, service := range []string{"db", "web", "app"} {
			u.must(u.dismiss(u.slot(service)))
		}
		u.wantNoProblem()
	})
	standbyScenario(t, "the restore of an older backup must name it", func(u *user) {
		restore := func(snapshot string) error {
			b := &skepv1.VolumeBackup{Snapshot: "b1", Volumes: []string{"data"}}
			list := &skepv1.ListVolumeBackupsResponse{Slot: volumes.SlotOf(u.slot("db")), Backups: []*skepv1.VolumeBackup{b}}
			_, err := restores.Check(u.state.View(), list, b, &skepv1.RestoreVolumeRequest{Backup: &skepv1.BackupSelector{Snapshot: snapshot}})
			return err
		}
		u.must(restore(""))
		u.change("n1", cut)
		if err := restore(""); err == nil || !strings.Contains(err.Error(), "has a newer standby copy") {
			u.Errorf("the restore: %v", err)
		}
		u.must(restore("b1"))
	})
	standbyScenario(t, "the old data of a removed service is reported", func(u *user) {
		u.change("n1", cut)
		u.must(u.remove(u.service("db")))
		u.must(u.failOver(u.slot("db"), true))
		u.settle()
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantStatus("Node n1 keeps the old data")
	})
	standbyScenario(t, "removing the node confirms nothing, and releases nothing", func(u *user) {
		u.change("n1", cut)
		u.must(u.removeHost(u.host("n1")))
		u.settle()
		u.wantOn("db")
		u.wantFailoverRefused(false, "--node-is-off")
		u.completeFailover(true)
	})
	standbyScenario(t, "removing the service during the outage keeps the copy, and confirms nothing", func(u *user) {
		u.change("n1", cut)
		u.must(u.remove(u.service("db")))
		u.settle()
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantFailoverRefused(false, "--node-is-off")
		u.completeFailover(true)
		u.wantStandbys()
	})
	standbyScenario(t, "a node that returns in time keeps its data", func(u *user) {
		u.change("n1", cut)
		u.must(u.failOver(u.slot("db"), true))
		u.pass(0)
		u.pass(0)
		u.change("n1", reconnect)
		u.wantOn("db", "n1")
		u.wantStandbys("n2")
	})
	standbyScenario(t, "the old data starts only after an assignment", func(u *user) {
		u.change("n1", cut)
		u.completeFailover(true)
		u.change("n1", reconnect)
		u.deploy(pinned(serviceSpec("app", 1, optOut, "data"), "n1"))
		u.wantOn("app")
		u.must(u.remove(u.service("app")))
		u.wantStatus("`skep volume assign db.1 n1`")
		u.must(u.assignOn(u.slot("db"), u.host("n1")))
		u.settle()
		u.wantOn("db", "n1")
	})
	standbyScenario(t, "a node that has lost the volume needs no confirmation", func(u *user) {
		u.change("n1", func(h *host, _ *api.Node) { clear(h.containers); clear(h.disks) })
		u.wantStatus("`skep volume failover db.1`")
		u.completeFailover(false)
	})
}

func TestStandbyFollowsItsService(t *testing.T) {
	standbyScenario(t, "a move to its node", func(u *user) {
		u.must(u.moveTo("db", "n2"))
		u.settle()
		u.settle()
		if b := transfers.Standbys(u.state.View()); len(b) != 1 || b[0].GetSeal() == nil || b[0].GetNode() == "n2" {
			u.Errorf("the standbys are %v", b)
		}
	})
	standbyScenario(t, "without a suitable node, it is kept and stale", func(u *user) {
		u.change("n3", cut)
		u.change("n2", func(_ *host, n *api.Node) { n.Spec.Availability = api.NodeSpec_DRAIN })
		u.settle()
		u.wantStatus("the standby copy of db.1 on node n2 has not been updated")
		u.change("n3", reconnect)
		u.wantStandbys("n3")
	})
	standbyScenario(t, "a group that splits keeps its copy until both parts have one", func(u *user) {
		u.deploy(serviceSpec("web", 1, withStandby(nil), "data:ro", "logs"))
		u.deploy(pinned(serviceSpec("web", 1, withStandby(nil), "logs"), "n1")) // which leaves it no node for a standby
		u.change("n1", cut)
		u.wantStatus("skep volume failover db.1", "skep volume failover web.1")
	})
	standbyScenario(t, "it ends with the label", func(u *user) {
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantStandbys()
	})
}
