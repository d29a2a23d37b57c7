package upgrade

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestUpgradeToHomes upgrades a swarm whose records name no homes, and in which some volumes have several copies. Every task
// keeps its copy, and removing a node has the same effect as before until the user changes that.
func TestUpgradeToHomes(t *testing.T) {
	harness.SkipUnlessFull(t)
	u := newUpgrade(t, harness.ProgramAt(t, level15Commit), 3, 2)
	u.LoadImages(t)
	u.Docker(t, "m1", "swarm", "update", "--dispatcher-heartbeat", "2s")
	u.createOn("w1", "db", "data")
	u.createOn("w2", "ledger", "entries")
	u.createOn("m2", "worker", "uploads")
	u.createOn("m2", "web", "uploads")
	u.addReplicaOn("m3", "web")
	u.createOn("m3", "builder", "html")
	u.createOn("m3", "site", "html,readonly")
	u.addReplicaOn("m1", "site")
	u.createOn("m1", "left", "files", "--constraint", "node.hostname==m1")
	u.createOn("m2", "right", "files", "--constraint", "node.hostname==m2")
	u.createOn("m3", "gone", "archive")
	for _, service := range []string{"db", "ledger", "worker", "builder", "left", "right", "gone"} {
		u.ExecInSlots(t, service, 1, "echo "+service+" >/data/mark")
	}
	u.ExecInSlots(t, "web", 2, "[ -e /data/mark ] || echo web >/data/mark")
	u.Docker(t, "m1", "service", "rm", "gone")

	// The node of each replica, and which service has marked its copy.
	places := map[string][]string{
		"db": {"w1 db"}, "ledger": {"w2 ledger"}, "worker": {"m2 worker"}, "web": {"m2 worker", "m3 web"},
		"builder": {"m3 builder"}, "site": {"m3 builder", "m1 empty"}, "left": {"m1 left"}, "right": {"m2 right"},
	}
	services := slices.Sorted(maps.Keys(places))
	wantPlaces := func() {
		t.Helper()
		for _, service := range services {
			u.wantMarks(service, places[service]...)
		}
	}
	wantCopies := func() {
		t.Helper()
		u.WantCopies(t, "data", "w1: home, protected: db.1")
		u.WantCopies(t, "uploads", "m2: home, protected: web.1, worker.1", "m3: separate: web.2")
		u.WantCopies(t, "html", "m3: home, protected: builder.1, site.1", "m1: separate: site.2")
		u.WantCopies(t, "files", "m1: home, protected: left.1", "m2: separate, protected: right.1")
		u.WantCopies(t, "archive", "m3: home, protected: (gone.1)")
	}
	wantPlaces()
	before := u.runningTasks(services...)
	createShared := slices.Concat([]string{"service", "create", "--name", "shared", "--no-resolve-image", "--replicas", "0"},
		volumeFlags("media,volume-label=skep.copies=shared"), []string{testimage.V1})
	for _, node := range []string{"m2", "w1", "m1", "m3", "w2"} {
		u.upgradeNode(node)
	}
	// The leader stores the homes at the feature level that the label needs.
	harness.Eventually(t, time.Minute, "a shared volume is accepted", func() error {
		_, err := u.TryDocker(t, time.Minute, "m1", createShared...)
		return err
	})
	wantCopies()
	wantPlaces()
	if now := u.runningTasks(services...); !slices.Equal(before, now) {
		t.Errorf("the upgrade replaced the tasks %s with %s", before, now)
	}
	u.WantProblem(t, "m1", time.Minute, "web.2 has its own copy of volume uploads on node m3", "skep.copies=shared")

	for _, service := range services {
		u.change("m1", "service", "update", "--detach", "--force", service)
	}
	harness.Eventually(t, 2*time.Minute, "all tasks are replaced", func() error {
		now := u.runningTasks(services...)
		if len(now) != len(before) || slices.ContainsFunc(now, func(id string) bool { return slices.Contains(before, id) }) {
			return fmt.Errorf("the tasks are %s, and were %s", now, before)
		}
		return nil
	})
	wantPlaces()
	wantCopies()

	u.Docker(t, "m1", "service", "rm", "db", "worker")
	for name, volume := range map[string]string{"pg": "data", "jobs": "uploads", "back": "archive"} {
		u.CreateService(t, "m1", name, volumeFlags(volume), "pause")
	}
	u.wantMarks("pg", "w1 db")
	u.wantMarks("jobs", "m2 worker")
	u.wantMarks("back", "m3 gone")

	u.removeNode("w1", "These will start empty on another node: pg.1.")
	if _, files := u.ExecInSlots(t, "pg", 1, "busybox ls /data"); files[0] != "" {
		t.Errorf("after the removal of its node, pg has the files %s", files)
	}
	u.Docker(t, "m1", "service", "rm", "pg") // it may have started on w2
	u.wantSkep("m1", "volume protect on --wait-after-node-removal", "keep waiting after their node is removed")
	u.removeNode("w2", "These keep waiting, until `skep volume restore` or `skep volume release`: ledger.1.")
	u.WantProblem(t, "m1", time.Minute, "ledger.1", "`skep volume release ledger.1`")
	u.WantWaiting(t, "ledger", "w2")
}

// volumeFlags returns the flags of a service that mounts a volume at /data, and is updated quickly.
func volumeFlags(volume string) []string {
	return []string{"--detach", "--mount", "target=/data,source=" + volume, "--update-monitor", "100ms", "--restart-delay", "100ms"}
}

// onlyOn calls f while all nodes but one are paused.
func (u *upgrade) onlyOn(node string, f func()) {
	u.t.Helper()
	setOthers := func(availability string) {
		for _, n := range u.Nodes {
			if n.Name != node {
				u.change("m1", "node", "update", "--availability", availability, n.Name)
			}
		}
	}
	setOthers("pause")
	f()
	setOthers("active")
}

// createOn creates a service whose task starts on a node, although no constraint needs to keep it there.
func (u *upgrade) createOn(node, service, volume string, flags ...string) {
	u.t.Helper()
	u.onlyOn(node, func() {
		u.CreateService(u.t, "m1", service, append(volumeFlags(volume), flags...), "pause")
		u.WantRunning(u.t, "m1", service, 1, time.Minute)
	})
}

// addReplicaOn scales a service to two replicas, the second of which starts on a node.
func (u *upgrade) addReplicaOn(node, service string) {
	u.t.Helper()
	u.onlyOn(node, func() {
		u.Docker(u.t, "m1", "service", "scale", "--detach", service+"=2")
		u.WantRunning(u.t, "m1", service, 2, time.Minute)
	})
}

// wantMarks checks the node of each replica and the content of its file /data/mark, written as "NODE CONTENT".
func (u *upgrade) wantMarks(service string, want ...string) {
	u.t.Helper()
	got, marks := u.ExecInSlots(u.t, service, len(want), "cat /data/mark 2>/dev/null || echo empty")
	for i, mark := range marks {
		got[i] += " " + mark
	}
	if !slices.Equal(got, want) {
		u.t.Fatalf("the replicas of %s have the nodes and marks %q, want %q", service, got, want)
	}
}

// removeNode loses a node, and checks what `skep nodes rm` prints.
func (u *upgrade) removeNode(node, text string) {
	u.t.Helper()
	u.Dev(u.t, "kill", node, "--containers")
	harness.Eventually(u.t, time.Minute, node+" is down", func() error {
		return harness.Contains(u.Docker(u.t, "m1", "node", "inspect", "--format", "{{.Status.State}}", node), "down")
	})
	u.wantSkep("m1", "nodes rm -y "+node, text)
}
