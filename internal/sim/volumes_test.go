package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// database returns a service of one replica with a local volume of the same name, and labels that are "true".
func database(name string, labels ...string) swarm.ServiceSpec {
	s := service(name, 1)
	s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: "/data"}}
	s.Labels = map[string]string{}
	for _, label := range labels {
		s.Labels[label] = "true"
	}
	return s
}

// cache is like database, for a service that does not wait for its data.
func cache(name string) swarm.ServiceSpec {
	s := database(name)
	s.Labels[volumespec.StayLabel] = "false"
	return s
}

// of returns the containers that run for the service with a name.
func (w *world) of(name string) []running {
	return slices.DeleteFunc(w.containers(), func(c running) bool { return c.serviceName != name })
}

// onlyOn checks that a service has one container, on a machine, or none for nil.
func (w *world) onlyOn(name string, m *machine) func() error {
	return func() error {
		var on []string
		for _, c := range w.of(name) {
			on = append(on, c.on.name)
		}
		if m == nil && len(on) > 0 || m != nil && !slices.Equal(on, []string{m.name}) {
			return fmt.Errorf("%s runs on %v", name, on)
		}
		return nil
	}
}

// stays checks that a condition holds for a duration.
func (w *world) stays(what string, d time.Duration, check func() error) {
	w.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); w.sleep(100 * time.Millisecond) {
		if err := check(); err != nil {
			w.t.Fatalf("it did not stay true that %s: %v", what, err)
		}
	}
}

// createOn makes a service whose first tasks go to one machine, without constraining later ones.
func (w *world) createOn(m *machine, spec swarm.ServiceSpec) string {
	w.t.Helper()
	others := func(to swarm.NodeAvailability) {
		for _, o := range w.machines {
			if o != m {
				w.await("the node changes", time.Minute, func() error {
					return newUser(w, 0).changeNode(o, func(s *swarm.NodeSpec) { s.Availability = to })
				})
			}
		}
	}
	others(swarm.NodeAvailabilityPause)
	id := w.mustCreate(spec)
	w.await("it runs", time.Minute, w.onlyOn(spec.Name, m))
	w.sleep(2 * time.Second)
	others(swarm.NodeAvailabilityActive)
	return id
}

// problems returns what skep status lists.
func (w *world) problems() ([]string, error) {
	var overview struct{ Problems []string }
	err := w.any("GET", "/skep/v1/overview", nil, &overview)
	return overview.Problems, err
}

// names checks that one problem has all the words.
func (w *world) names(words ...string) func() error {
	return func() error {
		problems, err := w.problems()
		if err == nil && !slices.ContainsFunc(problems, func(p string) bool {
			return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(p, word) })
		}) {
			err = fmt.Errorf("no problem mentions %q: %q", words, problems)
		}
		return err
	}
}

// allClear checks that status reports no problem.
func (w *world) allClear() error {
	problems, err := w.problems()
	if err == nil && len(problems) > 0 {
		err = fmt.Errorf("status names %q", problems)
	}
	return err
}

// volume runs skep volume release or dismiss.
func (w *world) volume(command, service string) error {
	return w.any("POST", "/skep/v1/volumes/"+command, map[string]any{"service": service}, nil)
}

func assignment(service string, to *machine) map[string]any {
	return map[string]any{"selector": map[string]any{"service": service}, "node": to.name}
}

// check fails the test on an error.
func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// rejoin has a machine leave its swarm and join that of another as a new node.
func (m *machine) rejoin(through *machine) {
	var cluster swarm.Swarm
	through.must("GET", "/swarm", nil, &cluster)
	if m.local().LocalNodeState != swarm.LocalNodeStateInactive {
		m.must("POST", "/swarm/leave?force=1", nil, nil)
	}
	m.must("POST", "/swarm/join", swarm.JoinRequest{
		ListenAddr: m.ip + ":2377", AdvertiseAddr: m.ip, RemoteAddrs: []string{through.ip + ":2377"}, JoinToken: cluster.JoinTokens.Worker,
	}, nil)
	m.id = m.local().NodeID
}

// A database finds its volume after its stack is removed and deployed again.
func TestVolumeRecordOutlivesServiceAndNodeID(t *testing.T) {
	inWorld(t, 81, 3, func(w *world) {
		w.initSwarm(1)
		home := w.machines[2]
		id := w.createOn(home, database("db", volumespec.StayLabel))
		w.createOn(home, service("filler", 1))
		w.check(w.any("DELETE", "/services/"+id, nil, nil))
		w.await("it has stopped", time.Minute, w.onlyOn("db", nil))
		w.mustCreate(database("db", volumespec.StayLabel))
		w.await("it runs on its data", time.Minute, w.onlyOn("db", home))

		former := home.id
		home.rejoin(w.machines[0])
		w.await("it runs on the node that joined again", time.Minute, w.onlyOn("db", home))
		w.check(w.any("DELETE", "/nodes/"+former, nil, nil))
		w.stays("it runs there", 10*time.Second, w.onlyOn("db", home))
		w.await("nothing is wrong", time.Minute, w.allClear)
	})
}

func TestStayWaitsForItsNode(t *testing.T) {
	for _, way := range []string{"release", "assign", "node rm"} {
		t.Run(way, func(t *testing.T) {
			inWorld(t, 82, 2, func(w *world) {
				w.initSwarm(1)
				manager, home := w.machines[0], w.machines[1]
				id := w.createOn(home, database("db", volumespec.StayLabel))
				if err := w.volume("release", "db"); err == nil {
					w.t.Error("a slot that runs on its data was released")
				}
				if err := w.any("POST", "/skep/v1/volumes/assign", assignment("db", manager), nil); err == nil {
					w.t.Error("a slot that runs was assigned to a node without its data")
				}
				w.check(w.update(id, func(s *swarm.ServiceSpec) {
					s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==none"}}
				}))
				w.sleep(5 * time.Second)
				w.check(w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.Placement = nil })) // which leaves a task that never ran
				w.sleep(time.Minute)
				lost := time.Now()
				home.powerOff()
				w.stays("it waits", 3*time.Minute, w.onlyOn("db", nil))
				w.check(w.names("node m2", "service db is down", "its data is on node m2")())
				var overview struct {
					Services []struct {
						ShortSince time.Time `json:"short_since"`
					}
				}
				w.check(w.any("GET", "/skep/v1/overview", nil, &overview))
				if since := overview.Services[0].ShortSince; since.Sub(lost).Abs() > 10*time.Second {
					w.t.Errorf("the outage began at %v, and status reports %v", lost, since)
				}
				switch way {
				case "release":
					w.check(w.volume("release", "db"))
				case "assign":
					w.check(w.any("POST", "/skep/v1/volumes/assign", assignment("db", manager), nil))
				default:
					w.check(w.any("DELETE", "/nodes/"+home.id, nil, nil))
					w.stays("it still waits", time.Minute, w.onlyOn("db", nil))
					w.check(errors.Join(w.names("not in the swarm", "skep volume release db.1")(), w.volume("release", "db")))
					w.await("it starts elsewhere", 30*time.Second, w.onlyOn("db", manager))
					return
				}
				w.await("it starts elsewhere", 30*time.Second, w.onlyOn("db", manager))
				if way != "release" {
					w.await("status reports the abandoned data", 10*time.Second, w.names("db.1", "m1", "m2"))
					return
				}
				home.start()
				w.stays("it stays there", 30*time.Second, w.onlyOn("db", manager))
				w.check(w.allClear())
			})
		})
	}
}

func TestScalingKeepsTheSlotWithTheData(t *testing.T) {
	inWorld(t, 89, 2, func(w *world) {
		w.initSwarm(1)
		home := w.machines[1]
		id := w.createOn(home, database("db", volumespec.StayLabel))
		home.shutDown()
		for _, n := range []uint64{2, 1} {
			w.sleep(30 * time.Second)
			w.check(w.update(id, func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &n }))
		}
		w.await("the added slot is removed", 20*time.Second, w.onlyOn("db", nil))
		home.start()
		w.await("it runs on its data", 30*time.Second, w.onlyOn("db", home))
	})
}

func TestWipedVolumeIsNoticed(t *testing.T) {
	inWorld(t, 83, 2, func(w *world) {
		w.initSwarm(1)
		home := w.machines[1]
		wipe := func(id, name string) {
			scale := func(n uint64) {
				w.check(w.update(id, func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &n }))
			}
			container := w.of(name)[0].container
			scale(0)
			w.sleep(5 * time.Second)
			_ = home.call("DELETE", "/containers/"+container, nil, nil) // the agent may have removed it
			home.must("DELETE", "/volumes/"+name, nil, nil)
			scale(1)
		}
		wipe(w.createOn(home, database("db", volumespec.StayLabel)), "db")
		w.stays("the database does not start", time.Minute, w.onlyOn("db", nil))
		w.check(w.names("node m2 no longer has the data of db.1", "skep volume assign db.1 m2")())
		w.check(w.any("POST", "/skep/v1/volumes/assign", assignment("db", home), nil))
		w.await("it starts on the volume that was accepted", 10*time.Second, w.onlyOn("db", home))
		w.await("nothing is wrong", 10*time.Second, w.allClear)

		wipe(w.createOn(home, cache("cache")), "cache")
		w.await("without the label it starts", 10*time.Second, w.onlyOn("cache", home))
		w.stays("data that can be rebuilt is not missed", 10*time.Second, w.allClear)
	})
}

func TestVolumeWithoutStay(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 84, 2, func(w *world) {
		w.initSwarm(1)
		manager, home := w.machines[0], w.machines[1]
		id := w.createOn(home, cache("shop_cache"))
		w.createOn(home, service("filler", 1))
		w.check(w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }))
		w.sleep(20 * time.Second)
		w.check(w.onlyOn("shop_cache", home)())

		home.shutDown()
		w.stays("it waits for a reboot", 55*time.Second, w.onlyOn("shop_cache", nil))
		home.start()
		w.await("it runs on its data", 20*time.Second, w.onlyOn("shop_cache", home))
		w.await("nothing is wrong", 20*time.Second, w.allClear)

		home.isolate()
		w.sleep(90 * time.Second)
		w.net.Heal()
		w.await("the replacement stays", 30*time.Second, w.onlyOn("shop_cache", manager))
		w.check(w.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }))
		w.sleep(20 * time.Second)
		w.stays("status notes the copy, and has no problem", time.Minute, func() error {
			var overview struct{ Notes []struct{ Text string } }
			err := w.any("GET", "/skep/v1/overview", nil, &overview)
			if notes := fmt.Sprint(overview.Notes); !strings.Contains(notes, "has left a copy of volume shop_cache on node m2") {
				return fmt.Errorf("the notes are %s: %w", notes, err)
			}
			return w.allClear()
		})

		user := func(name, role, stack string) *apiUser {
			return w.addUser("/skep/v1/users", map[string]any{"name": name, "role": role, "stacks": []string{stack}}, time.Hour)
		}
		owner, viewer, stranger := user("owner", "operator", "shop"), user("viewer", "viewer", "shop"), user("stranger", "operator", "blog")
		w.sleep(time.Second)
		goBack := func(p *apiUser) error {
			return p.ask(manager, "POST", "/skep/v1/volumes/assign", assignment("shop_cache", home))
		}
		if goBack(viewer) == nil || goBack(stranger) == nil {
			w.t.Error("a viewer, or an operator of another stack, assigned the volume")
		}
		w.check(goBack(owner))
		w.await("it is back on the former copy", 30*time.Second, w.onlyOn("shop_cache", home))
		w.await("nothing is wrong", 20*time.Second, w.allClear)
	})
}

// A restore removes the managers. A database whose volume is on one of them must not start with an empty one.
func TestRestoreKeepsVolumeRecords(t *testing.T) {
	for _, level := range []feature.Level{feature.LevelPrevious, feature.LevelNewest} {
		t.Run(fmt.Sprint("backup of level ", level), func(t *testing.T) {
			inWorld(t, 85, 2, func(w *world) {
				first, home := w.machines[0], w.machines[1]
				first.replaceProgram(level)
				w.initSwarm(2)
				w.createOn(home, database("db", volumespec.StayLabel))
				w.check(newUser(w, 0).changeNode(home, func(s *swarm.NodeSpec) { s.Labels = map[string]string{"disk": "ssd"} }))
				backup := first.plainBackup()

				w.watch.stop()
				for _, m := range w.machines {
					m.must("POST", "/swarm/leave?force=1", nil, nil)
				}
				first.replaceProgram(0)
				var restored struct{ Warnings []string }
				first.must("POST", "/skep/v1/restore?advertise="+first.ip+"&listen="+first.ip+":2377", backup, &restored)
				if got := strings.Join(restored.Warnings, "\n"); !strings.Contains(got, "db.1 waits until host m2") ||
					!strings.Contains(got, "disk=ssd") {
					w.t.Errorf("the restore warns of %q", got)
				}
				w.stays("the database waits", 3*time.Minute, w.onlyOn("db", nil))
				w.check(w.names("the data of db.1 is on node m2, which is not in the swarm")())
				home.rejoin(first)
				w.await("it runs on its data", time.Minute, w.onlyOn("db", home))
				w.await("nothing is wrong", time.Minute, w.allClear)
			})
		})
	}
}

// plainBackup returns a manager's backup of the swarm, decrypted.
func (m *machine) plainBackup() []byte {
	key, err := age.GenerateX25519Identity()
	m.w.check(err)
	var sealed []byte
	m.must("POST", "/skep/v1/backup?recipient="+key.Recipient().String(), nil, &sealed)
	r, err := age.Decrypt(bytes.NewReader(sealed), key)
	m.w.check(err)
	backup, err := io.ReadAll(r)
	m.w.check(err)
	return backup
}

// A fenced service is removed and created again while its task's node is unreachable. The world checks that no two
// tasks run.
func TestFenceOutlivesItsService(t *testing.T) {
	inWorld(t, 87, 2, func(w *world) {
		w.withKeepers()
		w.initSwarm(1)
		id := w.createOn(w.machines[1], fence(service(fencedName, 1)))
		w.machines[1].isolate()
		w.sleep(10 * time.Second)
		w.check(w.any("DELETE", "/services/"+id, nil, nil))
		w.mustCreate(fence(service(fencedName, 1)))
		w.await("the new one runs when the lease is over", time.Minute, w.onlyOn(fencedName, w.machines[0]))
	})
}

// docker restart must not make a task's container run beside its replacement.
func TestContainerCommandsDoNotBypassTheAgent(t *testing.T) {
	inWorld(t, 88, 1, func(w *world) {
		w.initSwarm(1)
		m := w.machines[0]
		w.createOn(m, fence(service(fencedName, 1)))
		path := "/containers/" + w.of(fencedName)[0].container
		refused := func(command string, body any) {
			if err := m.call("POST", path+command, body, nil); err == nil || !strings.Contains(err.Error(), "skep restart fenced") {
				w.t.Errorf("%s: %v", command, err)
			}
		}
		refused("/restart", nil)
		refused("/update", map[string]any{"RestartPolicy": map[string]any{"Name": "always"}})
		m.must("POST", path+"/update", map[string]any{"CpuShares": 512}, nil)
		m.must("POST", path+"/stop", nil, nil)
		w.sleep(10 * time.Second)
		refused("/start", nil)
		w.check(w.onlyOn(fencedName, m)())
	})
}

// A release names another volume by mistake and runs on another node. The rollback finds the data.
func TestRollbackFindsTheFormerVolume(t *testing.T) {
	inWorld(t, 89, 2, func(w *world) {
		w.initSwarm(1)
		manager, home := w.machines[0], w.machines[1]
		id := w.createOn(home, cache("cache"))
		w.createOn(home, service("filler", 1))
		mount := func(source string, constraints ...string) {
			w.check(w.update(id, func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Mounts[0].Source, s.TaskTemplate.Placement = source, &swarm.Placement{Constraints: constraints}
			}))
			w.sleep(20 * time.Second)
		}
		mount("typo", "node.hostname==m1")
		w.check(w.onlyOn("cache", manager)())
		mount("cache")
		w.check(errors.Join(w.onlyOn("cache", home)(), w.allClear()))
	})
}
