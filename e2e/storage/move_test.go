package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// movingStack numbers its writes to a local volume, and acknowledges each in a directory that the test reads. It gets
// that directory from a volume with options, which is not its data.
const movingStack = `
services:
  db:
    image: IMAGE
    entrypoint: [sh, -c]
    command:
      - |
        trap 'exit 0' TERM
        touch /data/log; n=$$(busybox wc -l < /data/log)
        while n=$$((n+1)); echo $$n >> /data/log && busybox sync /data/log; do echo $$n $$NODE >> /store/acks; busybox sleep 0.05; done
    environment: {NODE: "{{.Node.Hostname}}", RELEASE: "1"}
    volumes: ["data:/data", "store:/store"]
    deploy:
      labels: {skep.stay: "true", skep.move: "true"}
      placement: {constraints: [node.role == worker]}
      update_config: {monitor: 100ms}
volumes:
  data:
  store:
    driver_opts: {type: none, o: bind, device: STORE}
`

// moving is a swarm with movingStack.
type moving struct {
	*csiSwarm // for its acknowledgements

	project *harness.Project
}

func (s *moving) dataOn(t *testing.T, node string) string {
	t.Helper()
	return filepath.Join(s.Node(t, node).Dir, "data", "volumes", "shop_data", "_data")
}

// nodes returns the worker that writes, and the other one.
func (s *moving) nodes(t *testing.T) (home, other string) {
	t.Helper()
	home = s.wantWrites(t, "", time.Minute)
	return home, map[string]string{"w1": "w2", "w2": "w1"}[home]
}

func (s *moving) wantFailure(t *testing.T, command, text string) {
	t.Helper()
	if out, err := s.project.Skep(t, "", strings.Fields(command)...); err == nil || !strings.Contains(out, text) {
		t.Fatalf("skep %s: %v, want a failure with %q:\n%s", command, err, text, out)
	}
}

// TestMoveVolume moves a volume under writes. Each step checks that no acknowledged write is lost.
func TestMoveVolume(t *testing.T) {
	s := &moving{csiSwarm: &csiSwarm{Swarm: harness.NewSwarm(t, 1, 2), store: t.TempDir()}}
	s.LoadImages(t)
	s.project = s.NewProject(t, "shop", strings.ReplaceAll(movingStack, "STORE", s.store))
	s.project.Must(t, "", harness.DeployAndWait)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"every kind of file", s.everyKindOfFile},
		{"direct and relayed", s.directAndRelayed},
		{"refusals", s.refusals},
		{"cancel", s.cancel},
		{"full disk", s.fullDisk},
		{"daemon restart", s.daemonRestart},
		{"broken update", s.brokenUpdate},
		{"teams", s.teams},
		{"removed stack", s.removedStack},
	} {
		if !t.Run(step.name, step.run) {
			t.Log(s.project.Skep(t, "", "explain", "shop_db"))
			t.FailNow()
		}
	}
	s.WantProblem(t, "m1", time.Minute)
}

// directAndRelayed checks that the data passes through the leader only if a firewall separates the workers.
func (s *moving) directAndRelayed(t *testing.T) {
	const size = 30_000_000 // of the file that everyKindOfFile has written
	in := func(node string, command ...string) string {
		return harness.Run(t, "nsenter", append([]string{"--net=" + harness.NetNS(s.Node(t, node).PID)}, command...)...)
	}
	throughLeader := func() int {
		received := func() int {
			_, counters, _ := strings.Cut(in("m1", "cat", "/proc/self/net/dev"), "eth0:")
			n, _ := strconv.Atoi(strings.Fields(counters)[0])
			return n
		}
		home, _ := s.nodes(t)
		before := received()
		s.project.Must(t, "", "volume move shop_data", "done")
		s.wantWrites(t, home, time.Minute)
		return received() - before
	}
	if n := throughLeader(); n > size/10 {
		t.Errorf("the leader has received %d bytes of a direct move", n)
	}
	for _, node := range []string{"w1", "w2"} {
		in(node, "nft", "add table inet test; add chain inet test in { type filter hook input priority 0; }; add rule inet test in tcp dport 2377 drop")
		defer in(node, "nft", "delete table inet test")
	}
	if n := throughLeader(); n < size {
		t.Errorf("the leader has received only %d bytes of a relayed move", n)
	}
}

// brokenUpdate moves the volume during the monitor period of a release that fails on the other node.
func (s *moving) brokenUpdate(t *testing.T) {
	home, _ := s.nodes(t)
	s.Docker(t, "m1", "service", "update", "-d", "--no-resolve-image", "--update-monitor", "5m", "--update-failure-action", "rollback",
		"--args", "'trap exit TERM; [ $NODE = "+home+" ] || exit 1; touch /data/updated; sleep 9999 & wait'", "shop_db")
	harness.Eventually(t, time.Minute, "the new task has started", func() error {
		_, err := os.Stat(filepath.Join(s.dataOn(t, home), "updated"))
		return err
	})
	s.project.Must(t, "", "volume move shop_data", "done")
	harness.Eventually(t, time.Minute, "the update is rolled back", func() error {
		if state := s.Docker(t, "m1", "service", "inspect", "-f", "{{.UpdateStatus.State}}", "shop_db"); !strings.Contains(state, "rollback_completed") {
			return fmt.Errorf("the update is in the state %s", state)
		}
		return nil
	})
	s.wantWrites(t, home, time.Minute)
}

func (s *moving) everyKindOfFile(t *testing.T) {
	home, other := s.nodes(t)
	reference := t.TempDir()
	harness.Run(t, "sh", "-ec", `cd "$1"; mkdir -p tree/empty; cd tree; head -c 30000000 /dev/urandom > big; ln big hard; ln -s /etc/passwd link
		truncate -s 100M sparse; mkfifo fifo; mknod null c 1 3; chown -R 999:998 .; chmod 4755 big; setfattr -n user.a -v b big
		setfacl -d -m u:5:rwx empty; rsync -aHAXS ./ "$2"`, "sh", s.dataOn(t, home), reference)
	s.project.Must(t, "", "volume ls", "shop_db.1", "30MB", "shop_store")
	s.project.Must(t, "", "volume move shop_data --plan", "to node "+other+", from node "+home, "shop_db.1")
	s.project.Must(t, "", "volume move shop_data", "done")
	s.wantWrites(t, home, time.Minute)
	if diff := harness.Run(t, "rsync", "-aHAXcni", "--delete", reference+"/", s.dataOn(t, other)+"/tree/"); strings.TrimSpace(diff) != "" {
		t.Errorf("the files differ:\n%s", diff)
	}
	s.project.Must(t, "", "volume ls", "old copy")
	if out := s.Docker(t, home, "volume", "ls", "-q"); strings.Contains(out, "shop_data") {
		t.Errorf("the old copy is still a volume:\n%s", out)
	}
}

func (s *moving) refusals(t *testing.T) {
	home, other := s.nodes(t)
	s.wantFailure(t, "volume move shop_data --to "+home, "already")
	s.wantFailure(t, "volume move shop_data --to m1", "scheduling constraints not satisfied")
	s.wantFailure(t, "volume move shop_dta", "skep volume ls")
	s.wantFailure(t, "volume assign shop_db "+other, "skep volume revert")
	s.Docker(t, other, "volume", "create", "shop_data")
	s.wantFailure(t, "volume move shop_data", "another volume named shop_data")
	s.Docker(t, other, append([]string{"rm"}, strings.Fields(s.Docker(t, other, "ps", "-aq"))...)...) // those of former tasks
	s.Docker(t, other, "volume", "rm", "shop_data")
	s.Docker(t, home, "create", "--name", "peek", "-v", "shop_data:/data:ro", testimage.V1, "pause")
	s.wantFailure(t, "volume move shop_data", "standalone container peek")
	s.Docker(t, home, "rm", "peek")
	s.WantRefused(t, "m1", "needs the label skep.stay", "service", "update", "-d", "--label-add", "skep.stay=false", "shop_db")
}

// wantNothingIncoming waits until a node has deleted the copies that it was receiving.
func (s *moving) wantNothingIncoming(t *testing.T, node string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the partial copy is deleted", func() error {
		left, _ := filepath.Glob(filepath.Join(s.Node(t, node).Dir, "data", "volumes", ".transfers", "*", "new", "*"))
		if len(left) > 0 {
			return fmt.Errorf("files are left: %v", left)
		}
		return nil
	})
}

func (s *moving) cancel(t *testing.T) {
	_, other := s.nodes(t)
	task := s.project.TaskID(t, "db")
	s.project.Must(t, "", "volume move shop_data --rate 2MB --detach")
	s.wantSkep(t, "volume ls", "(sent ")
	s.wantFailure(t, "volume move shop_data", "in progress")
	s.project.Must(t, "", "volume move shop_data --cancel", "canceled")
	s.wantNothingIncoming(t, other)
	if now := s.project.TaskID(t, "db"); now != task {
		t.Errorf("the task %s was replaced with %s", task, now)
	}
}

// fullDisk lets the target run out of space after the check at the start.
func (s *moving) fullDisk(t *testing.T) {
	home, other := s.nodes(t)
	n := s.Node(t, other)
	dir, enter := filepath.Join(n.Dir, "data", "volumes", ".transfers"), []string{"-t", strconv.Itoa(n.PID), "-m"}
	harness.Run(t, "nsenter", slices.Concat(enter, []string{"mount", "-t", "tmpfs", "-o", "size=8m", "full", dir})...)
	s.wantFailure(t, "volume move shop_data", "no space left")
	harness.Eventually(t, time.Minute, "the disk is free", func() error {
		_, err := harness.Try(t, time.Minute, "nsenter", slices.Concat(enter, []string{"umount", dir})...)
		return err
	})
	if now, _ := s.nodes(t); now != home {
		t.Errorf("it writes on %s", now)
	}
}

// daemonRestart kills both daemons during the copy, and updates and rolls back the service meanwhile.
func (s *moving) daemonRestart(t *testing.T) {
	home, other := s.nodes(t)
	s.project.Must(t, "", "volume move shop_data --rate 8MB --detach")
	s.wantSkep(t, "volume ls", "(sent ")
	restartDaemon(t, s.Swarm, other)
	s.Docker(t, "m1", "service", "update", "-d", "--env-add", "RELEASE=2", "shop_db")
	restartDaemon(t, s.Swarm, home)
	s.project.Must(t, "", "rollback --detach shop_db") // Docker's client reads and then writes, which races with the rollout
	s.wantWrites(t, home, 2*time.Minute)
}

func (s *moving) teams(t *testing.T) {
	home, _ := s.nodes(t)
	host := s.NewExternalHost(t)
	blog, shop := s.NewOperator(t, host, "blog").Skep, s.NewOperator(t, host, "shop").Skep
	if out, err := blog("volume", "ls"); err != nil || strings.Contains(out, "shop") {
		t.Errorf("another team lists: %v\n%s", err, out)
	}
	for _, command := range []string{"move", "revert", "cancel"} {
		if out, err := blog("volume", command, "shop_data"); err == nil {
			t.Errorf("another team may %s the volume:\n%s", command, out)
		}
	}
	if out, err := shop("volume", "move", "shop_data"); err != nil {
		t.Fatalf("its own team may not move the volume: %v\n%s", err, out)
	}
	s.wantWrites(t, home, time.Minute)
}

// removedStack moves the volume while no service has it, and reverts a second move.
func (s *moving) removedStack(t *testing.T) {
	home, other := s.nodes(t)
	s.project.Must(t, "", "rm shop")
	harness.Eventually(t, time.Minute, "the containers are gone", func() error {
		if left := s.Docker(t, home, "ps", "-aq"); left != "" {
			return fmt.Errorf("containers are left: %s", left)
		}
		return nil
	})
	s.Docker(t, home, "volume", "prune", "--all", "--force")
	s.WantRefused(t, home, "holds the data of service shop_db", "volume", "rm", "shop_data")
	s.project.Must(t, "", "volume move shop_data --to "+other, "done")
	s.project.Must(t, "", "volume move shop_data --to m1", "done")
	if err := os.WriteFile(filepath.Join(s.dataOn(t, "m1"), "log"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s.project.Must(t, "", "volume revert shop_data", fmt.Sprintf("on node %s", other), "done")
	s.project.Must(t, "", harness.DeployAndWait)
	s.wantWrites(t, home, time.Minute)
}
