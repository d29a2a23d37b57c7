package storage

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// scenario runs a test on a new swarm whose service db has written to the volume data on n1.
func scenario(t *testing.T, name string, test func(u *user)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			u := newUser(t)
			u.counts = map[string]int{}
			u.deploy(serviceSpec("db", 1, nil, "data"))
			u.wantOn("db", "n1")
			test(u)
		})
	})
}

func (u *user) deploy(specs ...*api.ServiceSpec) {
	u.Helper()
	for _, spec := range specs {
		if old := u.service(spec.GetAnnotations().GetName()); old != nil {
			u.must(u.update("update", old, func(s *api.ServiceSpec) {
				s.Annotations, s.Task, s.Mode = spec.GetAnnotations(), spec.GetTask(), spec.GetMode()
			}))
		} else {
			u.must(u.create(spec))
		}
	}
	u.settle()
}

func (u *user) settle() {
	u.Helper()
	for range 6 {
		u.pass(20 * time.Second)
	}
}

func (u *user) service(name string) *api.Service {
	return u.state.View().Service(u.state.View().IDByName(model.Services, name))
}

func (u *user) slot(service string) *skepv1.SlotVolumes {
	return volumes.Find(u.state.View(), service, 1)
}

// wantOn checks on which reachable hosts a service runs.
func (u *user) wantOn(service string, want ...string) {
	u.Helper()
	var got []string
	for _, h := range u.hosts {
		for _, c := range h.containers {
			if c.running && !h.cut && c.task.GetServiceAnnotations().GetName() == service {
				got = append(got, h.name)
			}
		}
	}
	if !slices.Equal(got, want) {
		u.Fatalf("%s runs on %v, want %v\n%s\n%s", service, got, want, strings.Join(u.oracle.log, "\n"), u.oracle.status())
	}
}

// wantStatus checks that status has some texts, and without any that it says nothing about volumes.
func (u *user) wantStatus(texts ...string) {
	u.Helper()
	got := u.oracle.status()
	if len(texts) == 0 && strings.Contains(got, "volume") || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(got, text) }) {
		u.Fatalf("status says:\n%s\nwant %q", got, texts)
	}
}

// wantNoProblem checks that status has at most notes about volumes.
func (u *user) wantNoProblem() {
	u.Helper()
	for _, p := range health.Evaluate(health.Input{State: u.state.View()}, time.Now()).GetDetails() {
		if strings.HasPrefix(p.GetCode(), "volume-") {
			u.Fatalf("status has the problem: %s", p.GetText())
		}
	}
}

// change edits a host or its node, and lets the swarm react.
func (u *user) change(name string, edit func(*host, *api.Node)) {
	u.Helper()
	h := u.host(name)
	u.setNode(h, func(n *api.Node) { edit(h, n); n.Status = h.node().GetStatus() })
	h.changed()
	u.settle()
}

func cut(h *host, _ *api.Node)       { h.cut = true }
func reconnect(h *host, _ *api.Node) { h.cut = false }

func byHand(name string) func(*host, *api.Node) {
	return func(h *host, _ *api.Node) { h.disks[name] = &disk{id: "hand-" + h.name, writes: []int{-1}} }
}

func pinned(spec *api.ServiceSpec, node string) *api.ServiceSpec {
	spec.Task.Placement = &api.Placement{Constraints: []string{"node.hostname==" + node}}
	return spec
}

func (u *user) assignTo(service, node string) {
	u.Helper()
	_, err := u.volumes.AssignVolumes(u.Context(), &skepv1.AssignVolumesRequest{Selector: &skepv1.SlotSelector{Service: service}, Node: node})
	u.must(u.decided("assign", &skepv1.SlotVolumes{Service: service, Slot: 1}, err))
	u.settle()
}

func (u *user) moveTo(service, node string) error {
	t, err := transfers.New(u.state.View(), skepv1.VolumeTransfer_MOVE, u.slot(service))
	u.must(err)
	t.ToNodeId, t.To = node, node
	return u.transfer(t)
}

var optOut = map[string]string{volumespec.StayLabel: "false"}

func TestDefault(t *testing.T) {
	scenario(t, "a service waits for its node", func(u *user) {
		u.change("n1", cut)
		u.wantOn("db")
		u.wantStatus("db.1 waits for node n1, which has its data", "skep volume release db.1")
		u.change("n1", reconnect)
		u.wantOn("db", "n1")
		u.wantStatus()
	})
	scenario(t, "a cache and its reader fail over together", func(u *user) {
		u.deploy(serviceSpec("db", 1, optOut, "data"), serviceSpec("web", 1, nil, "data:ro"))
		u.change("n1", cut)
		u.wantOn("db", "n2")
		u.wantOn("web", "n2")
		u.wantStatus("db.1 has left a copy of volume data on node n1")
		u.wantNoProblem()
		u.must(u.remove(u.service("db")))
		u.must(u.remove(u.service("web")))
		u.wantNoProblem()
	})
	scenario(t, "it can be turned off", func(u *user) {
		_, err := u.volumes.SetVolumeProtection(u.Context(), &skepv1.SetVolumeProtectionRequest{On: false})
		u.must(err)
		u.wantStatus()
		u.oracle.forget("data")
		u.change("n1", cut)
		u.wantOn("db", "n2")
	})
	scenario(t, "removing the service and its volume resets it", func(u *user) {
		u.must(u.remove(u.service("db")))
		u.settle()
		u.oracle.forget("data")
		u.change("n1", func(h *host, _ *api.Node) { delete(h.disks, "data") })
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantOn("db", "n1")
		u.wantStatus()
	})
	scenario(t, "a deleted volume is not replaced by an empty one", func(u *user) {
		u.deploy(serviceSpec("db", 0, nil, "data"))
		u.change("n1", func(h *host, _ *api.Node) { delete(h.disks, "data") })
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantOn("db")
		u.wantStatus("was deleted or replaced")
		u.assignTo("db", "n1")
		u.wantOn("db", "n1")
	})
}

func TestScalingUpAndDownKeepsTheData(t *testing.T) {
	for _, source := range []string{"logs", "own{{.Task.Slot}}"} {
		scenario(t, source, func(u *user) {
			u.deploy(serviceSpec("web", 2, nil))
			u.must(u.write(func(tx *store.Tx) error { // slot 1 is the one that goes
				for task := range tx.Snapshot().TasksByService(u.service("web").GetId()) {
					if task.GetSlot() == 1 {
						return tx.Remove(model.Tasks, task.GetId())
					}
				}
				return nil
			}))
			u.deploy(serviceSpec("web", 1, nil))
			u.deploy(serviceSpec("web", 1, nil, source))
			only := volumes.Find(u.state.View(), "web", 2)
			if len(volumes.Wanted(u.state.View(), only)) != 1 {
				u.Fatalf("the only replica is not in slot 2: %v", volumes.List(u.state.View(), "web"))
			}
			for _, replicas := range []uint64{2, 3, 1} {
				u.deploy(serviceSpec("web", replicas, nil, source))
			}
			u.wantOn("web", only.GetCurrent().GetHostname())
			if len(volumes.Wanted(u.state.View(), only)) != 1 {
				u.Fatal("another slot has taken the place of the one with the data")
			}
		})
	}
}

func TestHeldTaskWaitsForRemovedService(t *testing.T) {
	scenario(t, "the new spec mounts nothing", func(u *user) {
		u.deploy(serviceSpec("web", 2, nil, "logs"))
		_, err := u.ops.RemoveService(u.Context(), &api.RemoveServiceRequest{ServiceId: u.service("web").GetId()})
		u.must(err)
		u.must(u.create(serviceSpec("web", 2, nil, "logs")))
		u.pass(stopDelay / 2)
		u.deploy(serviceSpec("web", 2, nil)) // the oracle fails if a task of the former spec starts early
	})
}

func TestSharing(t *testing.T) {
	scenario(t, "dismissing a removed service does not hide the copies of another", func(u *user) {
		u.deploy(serviceSpec("web", 1, nil, "data:ro"), serviceSpec("db", 2, nil, "data"))
		u.must(u.remove(u.service("web")))
		u.must(u.dismiss(u.slot("web")))
		u.wantStatus("db.2 has its own copy of volume data")
	})
	scenario(t, "a running reader follows a release", func(u *user) {
		u.deploy(serviceSpec("web", 1, nil, "data:ro"))
		u.deploy(serviceSpec("db", 0, nil, "data"))
		u.must(u.release(u.slot("db")))
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantOn("db", "n2")
		u.wantOn("web", "n2")
	})
	scenario(t, "services that are deployed together", func(u *user) {
		u.deploy(serviceSpec("web", 1, nil, "logs:ro"), serviceSpec("app", 1, nil, "logs"))
		node := u.slot("app").GetCurrent().GetHostname()
		u.wantOn("app", node)
		u.wantOn("web", node)
	})
	scenario(t, "users follow a move, also new ones", func(u *user) {
		u.deploy(serviceSpec("web", 1, nil, "data:ro"))
		u.must(u.moveTo("db", "n3"))
		u.must(u.create(serviceSpec("app", 1, nil, "data")))
		u.sleep(time.Second)
		u.settle()
		for _, name := range []string{"db", "web", "app"} {
			u.wantOn(name, "n3")
		}
		u.wantStatus()
	})
	scenario(t, "a user that has not run cannot be left behind", func(u *user) {
		u.deploy(pinned(serviceSpec("web", 0, nil, "data:ro"), "n1"))
		if err := u.moveTo("db", "n2"); err == nil || !strings.Contains(err.Error(), "service web") {
			u.Errorf("the move ended with %v", err)
		}
	})
	scenario(t, "a reader waits rather than read nothing", func(u *user) {
		spec := pinned(serviceSpec("web", 1, nil, "data:ro"), "n2")
		u.wantWarning(nil, spec, "service web will wait, because its data in volume data is on node n1, which its constraints exclude")
		u.deploy(spec)
		u.wantOn("web")
		u.wantStatus("web.1 cannot run on node n1")
	})
	scenario(t, "writers that are kept apart", func(u *user) {
		spec := pinned(serviceSpec("web", 1, nil, "data"), "n2")
		u.wantWarning(nil, spec, "service web will get a separate copy of volume data")
		u.deploy(spec)
		u.wantStatus("web.1 has its own copy of volume data on node n2")
		u.deploy(serviceSpec("web", 1, nil, "data"))
		u.wantOn("web", "n2") // it keeps its copy
		u.assignTo("web", "n1")
		u.wantOn("web", "n1")
		u.must(u.dismiss(u.slot("web")))
		u.wantStatus()
	})
	scenario(t, "volumes on two nodes", func(u *user) {
		u.deploy(pinned(serviceSpec("app", 1, nil, "logs"), "n2"))
		u.deploy(serviceSpec("app", 1, nil, "logs"), serviceSpec("web", 1, nil, "data:ro", "logs:ro"))
		u.wantOn("web")
		u.wantStatus("To bring them together, run `skep volume move db.1 --to n2`")
		u.must(u.moveTo("db", "n2"))
		u.settle()
		u.wantOn("web", "n2")
	})
	scenario(t, "further replicas", func(u *user) {
		u.wantWarning(u.service("db").GetSpec(), serviceSpec("db", 2, nil, "data"), "several replicas with volume data", "no longer waits")
		u.deploy(serviceSpec("db", 2, nil, "data"))
		u.wantStatus("db.2 has its own copy of volume data on node n2")
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantOn("db", "n1")
		u.wantStatus("node n2 has another copy")
	})
	scenario(t, "a volume that is no longer mounted", func(u *user) {
		u.deploy(serviceSpec("db", 1, nil, "logs"))
		u.wantStatus("It no longer mounts volume data")
		u.must(u.moveTo("db", "n3"))
		u.settle()
		u.wantOn("db", "n3")
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantOn("db", "n1")
	})
}

func (u *user) wantWarning(old, spec *api.ServiceSpec, texts ...string) {
	u.Helper()
	got := strings.Join(volumes.Warnings(u.state.View(), old, spec), "\n")
	if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(got, text) }) {
		u.Errorf("the warnings are:\n%s\nwant %q", got, texts)
	}
}

func TestAdoption(t *testing.T) {
	scenario(t, "a protected task does not just follow one that has started empty", func(u *user) {
		u.change("n3", byHand("logs"))
		u.deploy(pinned(serviceSpec("cache", 1, map[string]string{volumespec.StayLabel: "false"}, "logs"), "n2"))
		u.deploy(serviceSpec("app", 1, nil, "logs"))
		u.wantOn("app")
		u.wantStatus("volume logs has data on node n3 and on node n2")
		u.assignTo("app", "n3")
		u.wantOn("app", "n3")
	})
	scenario(t, "the sole candidate", func(u *user) {
		u.change("n3", byHand("logs"))
		u.change("n2", func(h *host, _ *api.Node) { h.disks["logs"] = &disk{id: "empty"} })
		u.deploy(serviceSpec("app", 1, nil, "logs"))
		u.wantOn("app", "n3")
		u.wantStatus()
	})
	scenario(t, "several candidates", func(u *user) {
		u.change("n2", byHand("logs"))
		u.change("n3", byHand("logs"))
		u.deploy(serviceSpec("app", 1, nil, "logs"))
		u.wantOn("app")
		u.wantStatus("volume logs has data on node n2 and on node n3")
		u.assignTo("app", "n3")
		u.wantOn("app", "n3")
		u.wantStatus()
	})
	scenario(t, "a report does not override a record", func(u *user) {
		u.change("n2", byHand("data"))
		u.change("n1", cut)
		u.wantOn("db")
		u.must(u.release(u.slot("db")))
		u.settle()
		u.wantOn("db", "n3") // not on the older copy
	})
}

func TestStateRestore(t *testing.T) {
	scenario(t, "a volume has moved since", func(u *user) {
		saved := u.state.View()
		u.must(u.moveTo("db", "n2"))
		u.settle()
		u.restoreTo(saved)
		u.settle()
		u.wantOn("db")
		u.wantStatus("on node n1, which no longer has it, but there is other data on node n2")
		u.assignTo("db", "n2")
		u.wantOn("db", "n2")
		u.wantStatus()
	})
	scenario(t, "a copy that may be outdated is not backed up", func(u *user) {
		u.deploy(serviceSpec("db", 0, map[string]string{volumespec.BackupLabel: hourly}, "data"))
		saved := u.state.View()
		u.change("n2", cut)
		u.restoreTo(saved)
		u.jumped += 61 * time.Minute
		u.settle()
		if notes := fmt.Sprint(health.Evaluate(health.Input{State: u.state.View()}, u.clock()).GetNotes()); !strings.Contains(notes, "the backup of db.1 waits") {
			u.Fatalf("status notes: %s", notes)
		}
		requested := backups.Status(u.state.View(), u.slot("db"))
		requested.BackupsRequested++
		u.must(u.write(func(tx *store.Tx) error { return backups.Put(tx, rand.Reader, requested) }))
		list, err := volumebackups.New(volumebackups.Config{State: u.state, Clock: u.clock}).ListBackupStatus(u.Context(), nil)
		if u.must(err); !strings.Contains(list.GetSlots()[0].GetWaiting(), "has not reported") {
			u.Fatalf("a user who waits for a backup learns: %v", list)
		}
		u.jumped += 90 * time.Minute
		u.settle()
		backedUp := func() bool { return backups.Status(u.state.View(), u.slot("db")).GetGood() != nil }
		if backedUp() {
			u.Fatal("db was backed up before all nodes had reported")
		}
		problems := strings.Join(health.Evaluate(health.Input{State: u.state.View()}, u.clock()).GetProblems(), "\n")
		if !strings.Contains(problems, "db.1 has had no backup") || !strings.Contains(problems, "a node that has not reported") {
			u.Fatalf("status says:\n%s", problems)
		}
		u.change("n2", reconnect)
		if !backedUp() {
			u.Fatal("db was not backed up after all nodes had reported")
		}
	})
	scenario(t, "a volume has moved off a node that is then removed", func(u *user) {
		saved := u.state.View()
		u.must(u.moveTo("db", "n3"))
		u.settle()
		u.change("n1", cut)
		u.restoreTo(saved)
		u.loseNode("n1")
		u.wantOn("db")
		u.assignTo("db", "n3")
		u.wantOn("db", "n3")
	})
	scenario(t, "a writer has filled a volume that the state knows only from a reader", func(u *user) {
		u.deploy(pinned(serviceSpec("web", 1, nil, "logs:ro"), "n3"))
		u.deploy(serviceSpec("web", 0, nil, "logs:ro"))
		saved := u.state.View()
		u.change("n3", byHand("logs"))
		u.restoreTo(saved)
		u.deploy(serviceSpec("app", 1, nil, "logs"))
		u.wantOn("app", "n3")
	})
	scenario(t, "a task that the state has only assigned is stopped before the nodes report", func(u *user) {
		u.must(u.create(serviceSpec("app", 1, nil, "logs")))
		u.pass(startDelay / 2)
		saved := u.state.View()
		u.settle()
		u.must(u.moveTo("app", "n1"))
		u.settle()
		u.restoreTo(saved)
		for _, h := range u.hosts {
			h.reportAt = time.Now().Add(20 * time.Second)
		}
		u.must(u.update("redeploy", u.service("app"), func(s *api.ServiceSpec) { s.Task.ForceUpdate++ }))
		u.settle()
		u.wantOn("app", "n1")
	})
	scenario(t, "a volume is newer than the state", func(u *user) {
		saved := u.state.View()
		u.deploy(pinned(serviceSpec("app", 1, nil, "logs"), "n3"))
		u.change("n3", cut)
		u.restoreTo(saved)
		u.deploy(serviceSpec("app", 1, nil, "logs"))
		u.wantOn("db", "n1")
		u.wantOn("app")
		u.wantStatus("has not reported since the state was restored (n3)")
		u.change("n3", reconnect)
		u.wantOn("app", "n3")
	})
}

// announce stores a running deployment of some services of the stack shop.
func (u *user) announce(specs ...*api.ServiceSpec) {
	u.Helper()
	d := &skepv1.Deployment{Stack: "shop"}
	for _, spec := range specs {
		spec.Annotations.Labels = map[string]string{stackname.Label: "shop"}
		d.Services = append(d.Services, &skepv1.DeploymentService{Name: spec.GetAnnotations().GetName()})
		volumes.Announce(d.GetServices()[len(d.GetServices())-1], spec)
	}
	u.must(u.write(func(tx *store.Tx) error { return deployments.Put(tx, rand.Reader, d) }))
}

func TestNewVolumes(t *testing.T) {
	scenario(t, "status says why an update to volumes on two nodes has paused", func(u *user) {
		u.deploy(pinned(serviceSpec("app", 1, nil, "logs"), "n2"))
		u.deploy(serviceSpec("db", 1, nil, "data", "logs:ro"))
		u.change("n1", func(h *host, _ *api.Node) { clear(h.containers) })
		u.wantOn("db", "n1") // with its former spec
		u.wantStatus("To bring them together, run `skep volume move db.1 --to n2`")
	})
	scenario(t, "a later service's constraints count", func(u *user) {
		first, last := serviceSpec("shop_api", 1, nil, "files"), pinned(serviceSpec("shop_db", 1, nil, "files"), "n1")
		u.announce(first, last)
		u.deploy(first)
		u.deploy(last)
		u.wantOn("shop_api", "n1")
		u.wantOn("shop_db", "n1")
		u.wantStatus()
	})
	scenario(t, "a later service needs two volumes", func(u *user) {
		specs := []*api.ServiceSpec{
			serviceSpec("shop_a", 1, nil, "files"), serviceSpec("shop_b", 1, nil, "logs"), serviceSpec("shop_tar", 1, nil, "files:ro", "logs:ro"),
		}
		u.announce(specs...)
		for _, spec := range specs {
			u.deploy(spec)
			u.wantOn(spec.GetAnnotations().GetName(), "n2")
		}
	})
	scenario(t, "the files of a reader's image do not make a writer wait", func(u *user) {
		u.seeded = true
		u.deploy(serviceSpec("web", 2, nil, "html:ro"))
		u.deploy(serviceSpec("app", 1, nil, "html"))
		u.wantOn("app", u.slot("web").GetCurrent().GetHostname())
	})
	scenario(t, "warnings need no data", func(u *user) {
		u.must(u.create(pinned(serviceSpec("app", 0, nil, "html"), "n2")))
		for want, spec := range map[string]*api.ServiceSpec{
			"several replicas that read volume html": serviceSpec("web", 2, nil, "html:ro", "logs"),
			"no node meets the constraints of both":  pinned(serviceSpec("web", 1, nil, "html:ro"), "n3"),
			"":                                       pinned(serviceSpec("web", 2, nil, "html:ro"), "n2"),
		} {
			if got := strings.Join(volumes.Warnings(u.state.View(), nil, spec), "\n"); !strings.Contains(got, want) || want == "" && got != "" {
				u.Errorf("the warnings are %q, want %q", got, want)
			}
		}
	})
}

func (u *user) loseNode(name string) {
	u.Helper()
	u.change(name, cut)
	u.must(u.removeHost(u.host(name)))
	u.settle()
}

func TestLostNode(t *testing.T) {
	scenario(t, "status does not offer a copy on it", func(u *user) {
		u.deploy(serviceSpec("db", 2, nil, "data"))
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.wantStatus("skep volume assign db.1 n2")
		tx := store.Begin(u.state.View(), 1, time.Now()) // a restore with --alone removes nodes, and keeps their copies
		u.must(tx.Remove(model.Nodes, u.host("n2").id))
		if got := volumes.Findings(tx.Snapshot()); len(got) > 0 {
			u.Errorf("the findings are %v", got)
		}
	})
	scenario(t, "a protected task keeps waiting until it is released", func(u *user) {
		u.deploy(serviceSpec("web", 2, nil, "data:ro"))
		u.loseNode("n1")
		u.wantOn("db")
		u.wantOn("web")
		u.wantStatus("the data of db.1 is on node n1, which is not in the swarm", "skep volume release db.1")
		u.must(u.release(u.slot("db")))
		u.settle()
		node := u.slot("db").GetCurrent().GetHostname()
		u.wantOn("db", node)
		u.wantOn("web", node, node)
	})
	scenario(t, "the copy of a removed replica is not used", func(u *user) {
		u.deploy(serviceSpec("db", 2, nil, "data"))
		u.wantOn("db", "n1", "n2")
		u.deploy(serviceSpec("db", 1, nil, "data"))
		u.loseNode("n1")
		u.must(u.release(u.slot("db")))
		u.settle()
		u.wantOn("db", "n3")
	})
	scenario(t, "a reader waits if its volumes are apart afterwards", func(u *user) {
		u.deploy(serviceSpec("db", 1, optOut, "data"))
		u.deploy(pinned(serviceSpec("app", 1, optOut, "logs"), "n1"), serviceSpec("web", 1, nil, "data:ro", "logs:ro"))
		u.change("n1", cut)
		u.deploy(pinned(serviceSpec("db", 1, optOut, "data"), "n2"), pinned(serviceSpec("app", 1, optOut, "logs"), "n3"), serviceSpec("web", 0, nil, "data:ro", "logs:ro"))
		u.loseNode("n1")
		u.deploy(pinned(serviceSpec("db", 1, nil, "data"), "n2"), pinned(serviceSpec("app", 1, nil, "logs"), "n3"))
		u.deploy(serviceSpec("web", 1, nil, "data:ro", "logs:ro"))
		u.wantOn("web")
		// The constraints of the writers allow no move.
		u.wantRemedies(problemcode.VolumeUndecided, "skep volume assign web.1 n2", "skep volume assign web.1 n3")
	})
}

func TestBackupLacksVolume(t *testing.T) {
	scenario(t, "no task has started on it", func(u *user) {
		u.deploy(serviceSpec("db", 0, map[string]string{volumespec.BackupLabel: hourly}, "data", "logs"))
		u.wantStatus("volume logs of service db is not backed up until a task has started on it on node n1")
	})
}
