package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// uploadsStack is the example of "Sharing a volume" in docs/use/volumes.md.
const uploadsStack = `
services:
  web:
    image: IMAGE
    volumes: ["uploads:/srv/uploads"]
    deploy: {replicas: 2, placement: {preferences: [{spread: node.id}]}, update_config: {order: start-first, monitor: 100ms}}
  worker:
    image: IMAGE
    volumes: ["uploads:/srv/uploads"]
    deploy: {update_config: {monitor: 100ms}}
volumes:
  uploads:
    labels: {skep.copies: shared}
`

// uploadsUsers are the replicas of uploadsStack, as `skep volume ls` lists them.
const uploadsUsers = "shop_web.1, shop_web.2, shop_worker.1"

// deployUploads deploys uploadsStack with some replacements, and returns the output.
func (s *backupSwarm) deployUploads(t *testing.T, p *harness.Project, command string, pairs ...string) string {
	t.Helper()
	p.Write(t, "compose.yaml", strings.NewReplacer(append(pairs, "IMAGE", testimage.V1)...).Replace(uploadsStack))
	out, err := p.Skep(t, "", strings.Fields(command)...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", command, err, out)
	}
	return out
}

// wantUploads checks that all tasks of uploadsStack run on a node, and see files with this content.
func (s *backupSwarm) wantUploads(t *testing.T, node, content string) {
	t.Helper()
	for service, replicas := range map[string]int{"shop_web": 2, "shop_worker": 1} {
		nodes, got := s.ExecInSlots(t, service, replicas, "busybox find /srv/uploads -type f -exec cat {} +")
		if !slices.Equal(nodes, slices.Repeat([]string{node}, replicas)) || !slices.Equal(got, slices.Repeat([]string{content}, replicas)) {
			t.Fatalf("%s reads %q on %s, want %q on %s", service, got, nodes, content, node)
		}
	}
}

func (s *backupSwarm) uploadsTasks(t *testing.T) (ids []string) {
	t.Helper()
	web, worker := s.WantRunning(t, "m1", "shop_web", 2, time.Minute), s.WantRunning(t, "m1", "shop_worker", 1, time.Minute)
	for _, task := range slices.Concat(web, worker) {
		ids = append(ids, task.ID)
	}
	return slices.Sorted(slices.Values(ids))
}

// TestVolumeHome follows a volume from split copies to a shared home, moves it and deletes it. Then it removes the node
// of a database.
func TestVolumeHome(t *testing.T) {
	t.Parallel()
	s := &backupSwarm{Swarm: harness.NewSwarm(t, 1, 2), m: "m1"}
	s.LoadImages(t)
	s.Docker(t, "m1", "swarm", "update", "--dispatcher-heartbeat", "2s")
	p := s.NewProject(t, "shop", "")
	home, other := s.uniteCopies(t, p)

	s.refused(t, "volume move shop_uploads --to "+other, "`skep volume rm --node "+other+" shop_uploads`")
	s.refused(t, "volume rm --yes --node "+home+" shop_uploads", "holds the data of a service")
	s.must(t, "volume move shop_uploads --to m1", "done")
	s.wantUploads(t, "m1", home)
	s.WantCopies(t, "shop_uploads", "m1: home, shared: "+uploadsUsers, home+": old copy: -", other+": unused: -")
	s.wantSlotsInJSON(t, "m1")

	s.removeUploads(t, p, other)
	s.deployUploads(t, p, harness.DeployAndWait)
	home = s.WantRunning(t, "m1", "shop_worker", 1, time.Minute)[0].Node
	s.wantUploads(t, home, "")
	s.removeCopyInTheWay(t, home)
	s.must(t, "rm shop", "")
	s.removeNodeOfDatabase(t)
}

// uniteCopies deploys uploadsStack on the workers, first without its label. Each copy gets a file with the name of its
// node. It chooses the copy that the worker did not use, and returns that node and the other one.
func (s *backupSwarm) uniteCopies(t *testing.T, p *harness.Project) (home, other string) {
	s.Docker(t, "m1", "node", "update", "--availability", "pause", "m1")
	out := s.deployUploads(t, p, harness.DeployAndWait, "skep.copies: shared", "")
	for _, want := range []string{"several replicas with volume shop_uploads", "skep.copies=shared", "skep.copies=separate", "start-first"} {
		if !strings.Contains(out, want) {
			t.Errorf("the first deployment does not warn of %q:\n%s", want, out)
		}
	}
	s.Docker(t, "m1", "node", "update", "--availability", "active", "m1")
	nodes, _ := s.ExecInSlots(t, "shop_web", 2, "true")
	for _, node := range nodes {
		if _, err := s.Exec(t, node, "shop_web", "sh", "-c", "echo "+node+" >/srv/uploads/file"); err != nil {
			t.Fatal(err)
		}
	}
	other = s.WantRunning(t, "m1", "shop_worker", 1, time.Minute)[0].Node
	slot := slices.Index(nodes, other)
	home = nodes[1-slot]
	replicas := []string{"shop_web.1", "shop_web.2"}
	s.WantCopies(t, "shop_uploads", other+": home, protected: "+replicas[slot]+", shop_worker.1", home+": separate: "+replicas[1-slot])
	s.WantProblem(t, "m1", time.Minute, "has its own copy of volume shop_uploads on node "+home, "skep.copies=shared")

	before := s.uploadsTasks(t)
	out = s.deployUploads(t, p, "deploy -d --resolve-image never")
	if !strings.Contains(out, "will wait") || strings.Contains(out, "start-first") {
		t.Errorf("the deployment that adds the label must announce the wait, and not warn of start-first:\n%s", out)
	}
	s.WantProblem(t, "m1", time.Minute, "the shared volume shop_uploads has data on", "skep volume assign")
	if now := s.uploadsTasks(t); !slices.Equal(now, before) {
		t.Errorf("before the choice, the tasks %s were replaced with %s", before, now)
	}
	s.must(t, "volume assign shop_web "+home, "shop_worker.1")
	s.deployUploads(t, p, harness.DeployAndWait)
	s.wantUploads(t, home, home)
	s.WantCopies(t, "shop_uploads", home+": home, shared: "+uploadsUsers, other+": unused: -")
	if kept, err := os.ReadFile(filepath.Join(s.mountpoint(t, other, "shop_uploads"), "file")); string(kept) != other+"\n" {
		t.Errorf("the other copy has %q: %v", kept, err)
	}
	s.WantProblem(t, "m1", time.Minute)
	return home, other
}

// wantSlotsInJSON checks the fields that `skep volume ls --json` had before it listed copies.
func (s *backupSwarm) wantSlotsInJSON(t *testing.T, home string) {
	t.Helper()
	var list struct {
		Slots []struct {
			Service string
			Current struct{ Hostname string }
		}
		Volumes   []struct{ Name, Hostname string }
		Transfers []struct{ To string }
		Copies    []struct{ Volume string }
	}
	out := s.must(t, "--json volume ls", "")
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		t.Fatal(err)
	}
	var slots []string
	for _, slot := range list.Slots {
		slots = append(slots, slot.Service+" "+slot.Current.Hostname)
	}
	if !slices.Equal(slots, []string{"shop_web " + home, "shop_web " + home, "shop_worker " + home}) ||
		!slices.Contains(list.Volumes, struct{ Name, Hostname string }{"shop_uploads", home}) ||
		len(list.Transfers) != 1 || list.Transfers[0].To != home || len(list.Copies) != 2 {
		t.Errorf("skep volume ls --json:\n%s", out)
	}
}

// removeUploads deletes the volume of uploadsStack, whose home is m1, and which has an unused copy on the node other.
func (s *backupSwarm) removeUploads(t *testing.T, p *harness.Project, other string) {
	const remove = "volume rm --yes shop_uploads"
	s.refused(t, remove, "mounts volume shop_uploads")
	s.deployUploads(t, p, harness.DeployAndWait+" --accept", `["uploads:/srv/uploads"]`, "[]")
	s.Dev(t, "kill", other)
	s.WantProblem(t, "m1", time.Minute, other, "down")
	s.refused(t, remove, "has a copy on node "+other+", which is down")
	s.Dev(t, "start", other)
	s.Refresh(t)
	s.WantReady(t, "m1", other)

	host := s.NewExternalHost(t)
	blog, shop := s.NewOperator(t, host, "blog").Skep, s.NewOperator(t, host, "shop").Skep
	if out, err := blog("--json", "volume", "ls"); err != nil || strings.Contains(out, "shop") {
		t.Errorf("the operator of another stack lists: %v\n%s", err, out)
	}
	if out, err := blog(strings.Fields(remove)...); err == nil || !strings.Contains(err.Error(), "outside the scope") {
		t.Fatalf("the operator of another stack removes the volume: %v\n%s", err, out)
	}
	if s.Docker(t, "m1", "ps", "--all", "--quiet", "--filter", "volume=shop_uploads") == "" {
		t.Fatal("no container of an ended task mounts the volume")
	}
	if files := s.uploadedFiles(t); len(files) != 3 {
		t.Fatalf("before the removal, the nodes have the files %s, want three", files)
	}
	if out, err := shop(strings.Fields(remove)...); err != nil || !strings.Contains(out, "old copy of shop_uploads") {
		t.Fatalf("the stack's operator removes the volume: %v\n%s", err, out)
	}
	s.WantCopies(t, "shop_uploads")
	if files := s.uploadedFiles(t); len(files) > 0 {
		t.Errorf("the removal has left %s", files)
	}
}

// removeCopyInTheWay follows the advice of a move that is refused, while the tasks keep running at the home.
func (s *backupSwarm) removeCopyInTheWay(t *testing.T, home string) {
	other := "w1"
	if home == other {
		other = "w2"
	}
	s.Docker(t, other, "volume", "create", "shop_uploads")
	remove, before := "volume rm --node "+other+" shop_uploads", s.uploadsTasks(t)
	s.refused(t, "volume move shop_uploads --to "+other, "`skep "+remove+"`")
	s.must(t, remove+" --yes", "removed the copy of volume shop_uploads on node "+other)
	s.refused(t, remove+" --yes", "has no volume named shop_uploads")
	s.must(t, "volume move shop_uploads --plan --to "+other, "")
	if now := s.uploadsTasks(t); !slices.Equal(now, before) {
		t.Errorf("the removal has replaced the tasks %s with %s", before, now)
	}
}

// uploadedFiles finds the file of uniteCopies on all nodes, also in hidden copies.
func (s *backupSwarm) uploadedFiles(t *testing.T) (files []string) {
	t.Helper()
	for _, n := range s.Nodes {
		files = append(files, strings.Fields(harness.Run(t, "find", filepath.Join(n.Dir, "data", "volumes"), "-name", "file"))...)
	}
	return files
}

func (s *backupSwarm) removeNodeOfDatabase(t *testing.T) {
	s.CreateService(t, "m1", "db", []string{
		"--detach", "--mount", "source=data,target=/data", "--constraint", "node.role==worker", "--restart-delay", "100ms",
	})
	nodes, _ := s.ExecInSlots(t, "db", 1, "echo orders >/data/rows")
	node := nodes[0]
	s.Dev(t, "kill", node, "--containers")
	s.WantCopies(t, "data", node+": home, protected, node down: db.1")
	out := s.must(t, "nodes rm -y "+node, "data (home), used by db.1")
	if !strings.Contains(out, "These keep waiting, until `skep volume restore` or `skep volume release`: db.1.") {
		t.Errorf("skep nodes rm does not say that db.1 waits:\n%s", out)
	}
	s.WantProblem(t, "m1", time.Minute, "db.1", "`skep volume release db.1`")
	s.WantWaiting(t, "db", node)
	s.WantCopies(t, "data", node+": home, protected, node removed: db.1")
	s.must(t, "volume release db", "")
	if _, files := s.ExecInSlots(t, "db", 1, "busybox ls /data"); files[0] != "" {
		t.Errorf("the released database has the files %s", files)
	}
	home := map[string]string{"w1": "w2", "w2": "w1"}[node] + ": home, protected: db.1"
	s.WantCopies(t, "data", home, node+": unused, node removed: -")
	s.must(t, "volume rm --yes data --node "+node, "removed the record of volume data on node "+node)
	s.WantCopies(t, "data", home)
}

// wantUploadsImage waits until the three tasks of uploadsStack, and no others, run an image.
func (s *backupSwarm) wantUploadsImage(t *testing.T, image string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "all tasks run "+image, func() error {
		web, webErr := s.Running(t, "m1", "shop_web")
		worker, workerErr := s.Running(t, "m1", "shop_worker")
		tasks := slices.Concat(web, worker)
		if len(tasks) != 3 || slices.ContainsFunc(tasks, func(task harness.Task) bool { return task.Image != image }) {
			return harness.Unexpected(fmt.Sprint(tasks), errors.Join(webErr, workerErr))
		}
		return nil
	})
}

// TestSharedVolumeUnderFaults takes a shared volume through a leader change, a daemon restart, a rollback and a restore.
func TestSharedVolumeUnderFaults(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 3, 0)
	p := s.NewProject(t, "shop", "")
	backedUp := []string{"replicas: 2,", `replicas: 2, labels: {skep.backup: "` + yearly + `"},`}
	s.deployUploads(t, p, harness.DeployAndWait, backedUp...)
	nodes, _ := s.ExecInSlots(t, "shop_worker", 1, "echo saved >/srv/uploads/file")
	home := nodes[0]
	wantHome := func(content string) {
		t.Helper()
		s.wantUploads(t, home, content)
		s.WantCopies(t, "shop_uploads", home+": home, shared: "+uploadsUsers)
	}
	wantHome("saved")

	before := s.uploadsTasks(t)
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	managers := s.ByRole("manager")
	s.Dev(t, "kill", leader)
	harness.Eventually(t, time.Minute, "another manager leads", func() error {
		now, err := s.Leader(t, managers[(slices.Index(managers, leader)+1)%3])
		if err != nil || now == leader {
			return harness.Unexpected(now, err)
		}
		return nil
	})
	s.Dev(t, "start", leader)
	s.WantManagers(t, 3, managers)
	restartDaemon(t, s.Swarm, home)
	s.WantManagers(t, 3, managers)
	s.WantProblem(t, "m1", time.Minute)
	wantHome("saved")
	if now := s.uploadsTasks(t); !slices.Equal(now, before) {
		t.Errorf("the restarts replaced the tasks %s with %s", before, now)
	}

	s.deployUploads(t, p, harness.DeployAndWait, append(backedUp, "image: IMAGE", "image: "+testimage.V2)...)
	s.wantUploadsImage(t, testimage.V2)
	wantHome("saved")
	s.must(t, "rollback shop", "")
	s.wantUploadsImage(t, testimage.V1)
	wantHome("saved")

	s.must(t, "volume backup shop_web", "succeeded")
	s.must(t, "volume backup shop_uploads", "succeeded")
	if repositories, err := os.ReadDir(filepath.Join(s.location, "volumes")); len(repositories) != 1 {
		t.Errorf("the target has the repositories %v, want one: %v", repositories, err)
	}
	if list := s.backups(t, "shop_uploads"); len(list) != 2 {
		t.Errorf("two commands have made the backups %v", list)
	}
	s.ExecInTask(t, "m1", "shop_worker", "sh", "-c", "echo damaged >/srv/uploads/file")
	wantHome("damaged")
	s.must(t, "volume restore shop_uploads", "done")
	s.wantUploads(t, home, "saved")
	s.WantCopies(t, "shop_uploads", home+": home, shared: "+uploadsUsers, home+": old copy: -")
	s.WantProblem(t, "m1", time.Minute)
}
