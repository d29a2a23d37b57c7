package sim

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// The simulated nodes share the file system of the test, so these tests look at where tasks run.

// binding returns a service of one replica that writes to a host path, with labels that are "true".
func binding(name, source string, labels ...string) swarm.ServiceSpec {
	s := database(name, labels...)
	s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: source, Target: "/" + name}}
	return s
}

// creating is like binding, for a directory that the swarm creates.
func creating(name, dir string) swarm.ServiceSpec {
	s := binding(name, dir, volumespec.StayLabel)
	s.Labels[volumespec.HostDirsLabel] = dir
	return s
}

func withVolume(s swarm.ServiceSpec, name string) swarm.ServiceSpec {
	c := s.TaskTemplate.ContainerSpec
	c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/volume-of-" + s.Name})
	return s
}

func constrainedTo(m *machine) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==" + m.name}}
	}
}

// together waits until all tasks of some services run on one machine, and returns it.
func (w *world) together(tasks int, names ...string) *machine {
	w.t.Helper()
	w.await("they run on one node", time.Minute, func() error {
		on := map[string]int{}
		for _, name := range names {
			for _, c := range w.of(name) {
				on[c.on.name]++
			}
		}
		if first := w.of(names[0]); len(on) != 1 || len(first) == 0 || on[first[0].on.name] != tasks {
			return fmt.Errorf("%v run on %v", names, on)
		}
		return nil
	})
	return w.of(names[0])[0].on
}

// staysClear checks that status has no problem, once the nodes have reported their paths.
func (w *world) staysClear() {
	w.t.Helper()
	w.sleep(10 * time.Second)
	w.await("nothing is wrong", time.Minute, w.allClear)
}

// unprotect turns the default protection off, which would keep the services of a directory together.
func (w *world) unprotect() {
	w.t.Helper()
	w.check(w.any("POST", "/skep/v1/volumes/protection", map[string]bool{"on": false}, nil))
}

func TestBindSharersArePlacedTogether(t *testing.T) {
	dir := t.TempDir()
	inWorld(t, 161, 3, func(w *world) {
		w.initSwarm(1)
		w.mustCreate(binding("web", dir+"/a", volumespec.StayLabel))
		w.mustCreate(binding("proxy", dir+"/a/proxy/", volumespec.StayLabel))
		home := w.together(2, "web", "proxy")

		// A service that has no task yet links a volume to the directory.
		link := withVolume(binding("link", dir+"/a", volumespec.StayLabel), "db")
		*link.Mode.Replicated.Replicas = 0
		w.mustCreate(link)
		w.mustCreate(database("db"))
		w.await("the volume is beside the directory", time.Minute, w.onlyOn("db", home))

		w.mustCreate(binding("other", dir+"/ab", volumespec.StayLabel))
		if w.together(1, "other") == home {
			w.t.Error("a service with another directory went to the busiest node")
		}
	})
}

func TestBindSharerWaitsOutAnOutage(t *testing.T) {
	dir := t.TempDir()
	inWorld(t, 162, 2, func(w *world) {
		w.initSwarm(1)
		home := w.machines[1]
		w.createOn(home, binding("web", dir, volumespec.StayLabel))
		home.powerOff()
		w.sleep(time.Minute)
		w.mustCreate(binding("worker", dir, volumespec.StayLabel))
		apart := binding("apart", dir, volumespec.StayLabel)
		constrainedTo(w.machines[0])(&apart)
		w.mustCreate(apart)
		w.stays("it waits", 2*time.Minute, w.onlyOn("worker", nil))
		w.check(w.onlyOn("apart", w.machines[0])())
		home.start()
		w.together(2, "web", "worker")
	})
}

func TestBindDataLeftBehind(t *testing.T) {
	slow.Skip(t)
	for _, way := range []string{"`skep volume assign db.1 m2`", "`skep volume dismiss db`"} {
		dir := t.TempDir()
		inWorld(t, 163, 2, func(w *world) {
			w.initSwarm(1)
			w.unprotect()
			home, shared := w.machines[1], binding("shared", dir)
			shared.Labels[volumespec.StayLabel] = "false"
			w.createOn(home, binding("db", dir))
			w.createOn(home, shared)
			w.createOn(home, binding("system", "/proc"))
			w.createOn(home, binding("remote", dir+"-remote")) // which no node reports as local, like a path on NFS
			home.powerOff()
			w.await("status reports it", 3*time.Minute, w.names("service db uses "+dir, "earlier data on node m2", "bring node m2 back"))
			home.start()
			w.machines[0].halt()
			w.machines[0].start()
			w.await("a new leader reports it", time.Minute, w.names(dir, "To use that data", way))
			if strings.Contains(way, "dismiss") {
				w.check(w.volume("dismiss", "db"))
			} else {
				w.check(w.any("POST", "/skep/v1/volumes/assign", assignment("db", home), nil))
				w.await("it returns", time.Minute, w.onlyOn("db", home))
			}
			w.staysClear()
		})
	}
}

func TestBindSharersAreSplit(t *testing.T) {
	for way, advice := range map[string]string{
		"constraint": "`skep volume assign worker.1 m1`", "assign": "`skep volume assign worker.1 m1`",
		"dismiss": "`skep volume dismiss worker`", "volume": "`skep scale worker=0`",
	} {
		t.Run(way, func(t *testing.T) {
			dir := t.TempDir()
			inWorld(t, 164, 2, func(w *world) {
				w.initSwarm(1)
				w.unprotect()
				home, worker := w.machines[0], binding("worker", dir)
				if way == "volume" {
					worker = withVolume(worker, "own")
				}
				ids := []string{w.createOn(home, binding("web", dir)), w.createOn(w.machines[1], worker)}
				for i := 0; way != "constraint" && i < len(ids); i++ {
					w.check(w.update(ids[i], func(s *swarm.ServiceSpec) { s.Labels = map[string]string{volumespec.StayLabel: "true"} }))
				}
				w.stays("no task moves", 20*time.Second, w.onlyOn("worker", w.machines[1]))
				w.check(w.names("service worker uses "+dir, "service web uses", advice)())
				assign := func() { w.check(w.any("POST", "/skep/v1/volumes/assign", assignment("worker", home), nil)) }
				switch way {
				case "constraint":
					w.check(w.update(ids[1], constrainedTo(home)))
				case "assign":
					assign()
				case "volume":
					w.check(w.update(ids[1], func(s *swarm.ServiceSpec) { *s.Mode.Replicated.Replicas = 0 }))
					w.await("it stops", time.Minute, w.onlyOn("worker", nil))
					assign()
					w.check(w.update(ids[1], func(s *swarm.ServiceSpec) { *s.Mode.Replicated.Replicas = 1 }))
					w.together(2, "web", "worker")
					fallthrough // for the old copy of the volume
				default:
					w.check(w.volume("dismiss", "worker"))
				}
				w.staysClear()
			})
		})
	}
}

// A service that has joined one sharer is not sent back to another.
func TestBindAdviceConverges(t *testing.T) {
	a, b := t.TempDir(), t.TempDir()
	inWorld(t, 167, 2, func(w *world) {
		w.initSwarm(1)
		w.unprotect()
		both := binding("both", a)
		c := both.TaskTemplate.ContainerSpec
		c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeBind, Source: b, Target: "/b", ReadOnly: true})
		w.createOn(w.machines[0], binding("first", a))
		for _, id := range []string{w.createOn(w.machines[1], binding("second", b)), w.createOn(w.machines[1], both)} {
			w.check(w.update(id, func(s *swarm.ServiceSpec) { s.Labels = map[string]string{volumespec.StayLabel: "true"} }))
		}
		for _, name := range []string{"both", "second"} {
			w.await("status advises a move", time.Minute, w.names("`skep volume assign "+name+".1 m1`"))
			w.check(w.any("POST", "/skep/v1/volumes/assign", assignment(name, w.machines[0]), nil))
		}
		w.together(3, "first", "second", "both")
		w.staysClear()
	})
}

func TestBindDirectoryIsCreatedOnce(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir() + "/app"
	inWorld(t, 165, 3, func(w *world) {
		w.initSwarm(3)
		workers := creating("workers", dir+"/queue")
		*workers.Mode.Replicated.Replicas = 3
		ids := []string{w.mustCreate(workers), w.mustCreate(creating("web", dir))}
		home := w.together(4, "web", "workers")
		w.staysClear()
		for _, id := range ids {
			w.check(w.any("DELETE", "/services/"+id, nil, nil))
		}
		w.check(errors.Join(os.Remove(dir+"/queue"), os.Remove(dir)))
		w.createOn(home, service("filler", 1))
		w.mustCreate(creating("renamed", dir))
		w.mustCreate(creating("below", dir+"/new"))
		for _, m := range w.machines {
			m.kill()
			w.sleep(10 * time.Second)
			m.start()
			w.sleep(10 * time.Second)
		}
		for _, name := range []string{"renamed", "below"} {
			w.await("it waits", time.Minute, w.names("service "+name+" waits", "directory "+dir+" is missing on node "+home.name, "create it there"))
		}
		w.check(os.Mkdir(dir, 0o700))
		if on := w.together(2, "renamed", "below"); on != home {
			w.t.Errorf("they run on %s, not on %s", on.name, home.name)
		}
		w.staysClear()
	})
}

func TestBindDirectoryOfALostNode(t *testing.T) {
	for _, way := range []string{"release", "assign", "node rm"} {
		t.Run(way, func(t *testing.T) {
			dir := t.TempDir() + "/app"
			inWorld(t, 166, 3, func(w *world) {
				w.initSwarm(1)
				home := w.machines[1]
				w.createOn(home, creating("web", dir))
				w.mustCreate(creating("worker", dir))
				w.together(2, "web", "worker")
				w.sleep(10 * time.Second)
				home.powerOff()
				w.check(os.Remove(dir))
				w.stays("it waits", 2*time.Minute, w.onlyOn("web", nil))
				for _, name := range []string{"web", "worker"} {
					switch w.sleep(5 * time.Second); way {
					case "release":
						w.check(w.volume("release", name))
					case "assign":
						w.check(w.any("POST", "/skep/v1/volumes/assign", assignment(name, w.machines[2]), nil))
					}
				}
				switch w.check(w.any("DELETE", "/nodes/"+home.id, nil, nil)); way {
				case "assign":
					w.await("it waits for the data", time.Minute, w.names("service web waits", dir+" is missing"))
					w.check(os.Mkdir(dir, 0o700))
				case "node rm":
					w.await("it waits for the node", time.Minute, w.names("which is not in the swarm", "skep volume release web.1"))
					w.check(errors.Join(w.volume("release", "web"), w.volume("release", "worker")))
				}
				if w.together(2, "web", "worker"); way == "release" {
					w.staysClear()
				}
			})
		})
	}
}
