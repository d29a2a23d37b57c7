package storage

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// csiSwarm is a swarm with the storage of the driver loopcsi.
type csiSwarm struct {
	*harness.Swarm

	// store holds the driver's program, volumes and logs, and the acknowledgements of writers.
	store string
}

func newCSISwarm(t *testing.T, managers, workers int) *csiSwarm {
	t.Helper()
	s := &csiSwarm{store: t.TempDir()}
	harness.Run(t, "env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-o", s.file("loopcsi"), "./loopcsi")
	t.Cleanup(func() {
		if violations := s.read("violations"); violations != "" {
			t.Errorf("the driver refused calls:\n%s", violations)
		}
		if t.Failed() {
			t.Logf("calls to the driver:\n%s", s.read("events"))
		}
		images, _ := filepath.Glob(s.file("*.img")) // the pattern is valid
		for _, image := range images {
			_ = exec.Command("sh", "-c", `losetup -nO NAME -j "$0" | xargs -r losetup -d`, image).Run() // those of block volumes
		}
	})
	s.Swarm = harness.NewSwarm(t, managers, workers)
	s.LoadImages(t)
	return s
}

func (s *csiSwarm) file(name string) string { return filepath.Join(s.store, name) }

// read returns a file of the store, or "" if there is none.
func (s *csiSwarm) read(name string) string {
	data, _ := os.ReadFile(s.file(name))
	return string(data)
}

// fail makes a method of the driver fail until the result is called.
func (s *csiSwarm) fail(t *testing.T, method, text string) (repair func()) {
	t.Helper()
	if err := os.WriteFile(s.file("fail-"+method), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := os.Remove(s.file("fail-" + method)); err != nil {
			t.Fatal(err)
		}
	}
}

// wantSkep runs a command on m1 until its output has a text.
func (s *csiSwarm) wantSkep(t *testing.T, command, text string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "skep "+command, func() error {
		out, _ := s.Skep(t, "m1", strings.Fields(command)...) // the text may be that of a refusal
		return harness.Contains(out, text)
	})
}

// driverService returns the arguments that create a service of the driver.
func (s *csiSwarm) driverService(name, role string, flags ...string) []string {
	return slices.Concat([]string{
		"service", "create", "--detach", "--no-resolve-image", "--name", name, "--label", "skep.csi=" + role, "--label", "skep.csi.driver=loop",
		"--mount", "type=bind,src=" + s.store + ",dst=/store", "--entrypoint", "/store/loopcsi", "--env", "NODE={{.Node.Hostname}}",
	}, flags, []string{testimage.V1, "-password=opensesame"})
}

// startDriver runs the driver as services: on every node, and with a controller on one node.
func (s *csiSwarm) startDriver(t *testing.T, controller string) {
	t.Helper()
	for _, consent := range []string{"plugins", "privileged"} {
		if out, err := s.Skep(t, "m1", "allow", consent); err != nil {
			t.Fatalf("skep allow %s: %v\n%s", consent, err, out)
		}
	}
	s.Docker(t, "m1", s.driverService("loop-node", "node", "--mode", "global", "--label", "skep.privileged=true")...)
	s.Docker(t, "m1", s.driverService("loop-controller", "controller", "--constraint", "node.hostname=="+controller)...)
	s.WantRunning(t, "m1", "loop-node", len(s.Nodes), time.Minute)
}

// writerStack numbers its writes to a cluster volume, and acknowledges each in the store once it is durable.
const writerStack = `
services:
  db:
    image: IMAGE
    entrypoint: [sh, -c]
    command:
      - |
        trap 'exit 0' TERM
        touch /data/log; n=$$(busybox wc -l < /data/log)
        while n=$$((n+1)); echo $$n >> /data/log && busybox sync /data/log /data; do echo $$n $$NODE >> /store/acks; busybox sleep 0.1; done
    environment: {NODE: "{{.Node.Hostname}}"}
    volumes: [{type: cluster, source: data, target: /data}, "STORE:/store"]
    deploy:
      labels: {skep.stay: "false"} # all nodes see STORE
      placement: {constraints: [node.role == worker]}
      restart_policy: {delay: 1s}
      update_config: {order: start-first, monitor: 1s}
      rollback_config: {monitor: 1s}
volumes:
  data:
    driver: loop
    x-cluster-spec:
      access_mode: {scope: single, sharing: none, mount_volume: {}}
      capacity_range: {required_bytes: 16M}
      secrets: [{key: password, secret: loop_password}]
`

// deployWriter deploys writerStack as the stack shop.
func (s *csiSwarm) deployWriter(t *testing.T) *harness.Project {
	t.Helper()
	s.Pipe(t, "m1", "opensesame", "secret", "create", "loop_password", "-")
	p := s.NewProject(t, "shop", strings.ReplaceAll(writerStack, "STORE", s.store))
	p.Must(t, "", harness.DeployAndWait+" --accept", "created cluster volume shop_data") // the driver has its image and STORE
	return p
}

// wantWrites waits for new acknowledgements from a node other than not, and returns that node. It fails if a number is
// acknowledged twice or out of order, which shows a lost write or a second writer.
func (s *csiSwarm) wantWrites(t *testing.T, not string, timeout time.Duration) (node string) {
	t.Helper()
	before := strings.Count(s.read("acks"), "\n")
	harness.Eventually(t, timeout, "the writer writes", func() error {
		last, count := 0, 0
		for line := range strings.Lines(s.read("acks")) {
			number, from, _ := strings.Cut(strings.TrimSpace(line), " ")
			n, err := strconv.Atoi(number)
			if err != nil || n <= last {
				t.Fatalf("write %q was acknowledged after write %d on %s", line, last, node)
			}
			last, node, count = n, from, count+1
		}
		if count < before+3 || node == not {
			return fmt.Errorf("%d new writes, the last on %s", count-before, node)
		}
		return nil
	})
	return node
}

func (s *csiSwarm) wantVolumes(t *testing.T, want string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the cluster volumes are "+want, func() error {
		var lines []string
		for _, row := range strings.Split(strings.TrimSpace(s.Docker(t, "m1", "volume", "ls", "--cluster")), "\n")[1:] {
			_, status, _ := strings.Cut(row, " active ")
			lines = append(lines, strings.Fields(row)[0]+" "+strings.TrimSpace(status))
		}
		if got := strings.Join(lines, ", "); got != want {
			return harness.Unexpected(got, nil)
		}
		return nil
	})
}

func (s *csiSwarm) createVolume(t *testing.T, name string, flags ...string) {
	t.Helper()
	s.Docker(t, "m1", slices.Concat([]string{"volume", "create", "--driver", "loop", "--secret", "password=loop_password"}, flags, []string{name})...)
}

func TestClusterVolumes(t *testing.T) {
	s := newCSISwarm(t, 1, 2)
	s.startDriver(t, "w2")
	p := s.deployWriter(t)
	node := s.wantWrites(t, "", time.Minute)
	s.wantVolumes(t, "shop_data in use (1 node)")
	s.WantProblem(t, "m1", time.Minute)

	t.Run("update and rollback", func(t *testing.T) {
		s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--constraint-add", "node.hostname!="+node, "shop_db")
		node = s.wantWrites(t, node, time.Minute)
		s.Docker(t, "m1", "service", "update", "--quiet", "--no-resolve-image", "--image", testimage.V2, "shop_db")
		s.Docker(t, "m1", "service", "rollback", "--quiet", "shop_db")
		s.wantWrites(t, "", time.Minute)
	})
	t.Run("a removed stack keeps its volume", func(t *testing.T) {
		s.WantRefused(t, "m1", "is in use by task", "volume", "rm", "shop_data")
		s.WantRefused(t, "m1", "in use by the following cluster volume", "secret", "rm", "loop_password")
		p.Must(t, "", "rm shop")
		s.wantVolumes(t, "shop_data created")
		p.Write(t, "docker.yaml", strings.NewReplacer("IMAGE", testimage.V1, "STORE", s.store).Replace(writerStack))
		s.Docker(t, "m1", "stack", "deploy", "--detach", "--resolve-image", "never", "-c", filepath.Join(p.Dir, "docker.yaml"), "shop")
		node = s.wantWrites(t, "", time.Minute)
	})
	t.Run("daemon restart, then drain", func(t *testing.T) {
		task := p.TaskID(t, "db")
		s.Dev(t, "kill", node)
		s.Dev(t, "start", node)
		s.WantReady(t, "m1", node)
		if s.wantWrites(t, "", time.Minute); p.TaskID(t, "db") != task {
			t.Error("the restart replaced the task")
		}
		s.Docker(t, "m1", "service", "update", "--detach", "--constraint-rm", "node.hostname==w2", "loop-controller")
		s.Docker(t, "m1", "node", "update", "--availability", "drain", node)
		s.wantWrites(t, node, time.Minute)
		s.WantRunning(t, "m1", "loop-node", 2, time.Minute)
		s.Docker(t, "m1", "node", "update", "--availability", "active", node)
	})
	t.Run("driver errors and availability", func(t *testing.T) {
		repair := s.fail(t, "NodeUnstageVolume", "the cable is stuck")
		s.Docker(t, "m1", "volume", "update", "--availability", "drain", "shop_data")
		s.wantSkep(t, "explain shop_db", "has the availability drain")
		s.WantProblem(t, "m1", time.Minute, "cluster volume shop_data on node", "the cable is stuck")
		repair()
		repair = s.fail(t, "ControllerPublishVolume", "no free port")
		s.Docker(t, "m1", "volume", "update", "--availability", "active", "shop_data")
		s.wantSkep(t, "explain shop_db", "no free port")
		repair()
		s.wantWrites(t, "", time.Minute)
	})
	t.Run("block device, growth and adoption", func(t *testing.T) { testBlockVolume(t, s) })
	t.Run("team", func(t *testing.T) { testTeamVolumes(t, s) })
	if events := s.read("events"); strings.Contains(events, "CutOff") {
		t.Error("a volume was detached while it was mounted")
	}
}

func testBlockVolume(t *testing.T, s *csiSwarm) {
	t.Helper()
	s.createVolume(t, "raw", "--required-bytes", "8M")
	mount := []string{"--detach", "--mount", "type=cluster,src=raw,dst=/dev/xvda"}
	s.CreateService(t, "m1", "raw", mount)
	s.WantRunning(t, "m1", "raw", 1, time.Minute)
	s.ExecInTask(t, "m1", "raw", "sh", "-c", "echo kept | busybox dd of=/dev/xvda conv=fsync")
	s.wantSkep(t, "volume grow raw 12M", "volume raw has 12MiB")
	s.wantSkep(t, "volume grow raw 1M", "cannot shrink")
	harness.Eventually(t, 30*time.Second, "the device has grown", func() error {
		return harness.Contains(s.ExecInTask(t, "m1", "raw", "sh", "-c", "busybox wc -c < /dev/xvda"), strconv.Itoa(12<<20))
	})
	id := s.Docker(t, "m1", "volume", "inspect", "--format", "{{.ClusterVolume.Info.VolumeID}}", "raw")
	adopt := " --driver loop --type block --secret password=loop_password"
	s.wantSkep(t, "volume adopt twin "+id+adopt, "is already the volume raw")
	s.Docker(t, "m1", "service", "rm", "raw")
	s.wantVolumes(t, "raw created, shop_data in use (1 node)")
	s.Docker(t, "m1", "volume", "rm", "--force", "raw")
	s.wantSkep(t, "volume adopt raw nonsense"+adopt, "no volume nonsense")
	s.wantSkep(t, "volume adopt raw "+id+adopt, "volume raw is the storage")
	s.CreateService(t, "m1", "raw", mount)
	s.WantRunning(t, "m1", "raw", 1, time.Minute)
	if got := s.ExecInTask(t, "m1", "raw", "busybox", "head", "-c4", "/dev/xvda"); got != "kept" {
		t.Errorf("the adopted volume begins with %q", got)
	}
	s.Docker(t, "m1", "service", "rm", "raw")
	s.wantVolumes(t, "raw created, shop_data in use (1 node)")
	s.Docker(t, "m1", "volume", "rm", "raw")
	s.wantVolumes(t, "shop_data in use (1 node)")
	if _, err := os.Stat(s.file(strings.TrimSpace(id) + ".img")); err == nil {
		t.Error("the storage of the removed volume still exists")
	}
}

func testTeamVolumes(t *testing.T, s *csiSwarm) {
	t.Helper()
	dir, host := t.TempDir(), s.NewExternalHost(t)
	file := filepath.Join(dir, "user.dockercontext")
	if out, err := s.Skep(t, "m1", "user", "add", "ann", "--role", "operator", "--stack", "blog", "-o", file); err != nil {
		t.Fatalf("skep user add: %v\n%s", err, out)
	}
	harness.Run(t, "docker", "--config", dir, "context", "import", "ann", file)
	ann := func(command, want string) string {
		t.Helper()
		var out string
		harness.Eventually(t, 30*time.Second, "docker "+command, func() error {
			var err error
			out, err = harness.Try(t, time.Minute, "nsenter", slices.Concat([]string{
				"--net=" + host.NetNS, "env", "-u", "DOCKER_HOST", "NO_PROXY=*", "docker", "--config", dir, "--context", "ann",
			}, strings.Fields(command))...)
			if want == "" {
				return err
			}
			return harness.Contains(out, want)
		})
		return out
	}
	for _, name := range []string{"blog_a", "blog_b"} {
		s.createVolume(t, name, "--type", "mount", "--group", "blog_disks", "--opt", "token=hidden")
	}
	if out := ann("volume ls --cluster", "blog_b"); strings.Contains(out, "shop_data") {
		t.Errorf("the user sees the volume of another stack:\n%s", out)
	}
	if out := ann("volume inspect blog_a", "blog_disks"); strings.Contains(out, "hidden") {
		t.Errorf("the user sees the options of the driver:\n%s", out)
	}
	create := "service create --detach --no-resolve-image --name blog_web "
	ann("volume inspect shop_data", "no such volume")
	ann("volume rm blog_a", "admin")
	ann(create+"--mount type=cluster,src=shop_data,dst=/d "+testimage.V1, "refuses the name")
	ann(create+"--mount type=cluster,src=group:shop_disks,dst=/d "+testimage.V1, "refuses the name")
	ann(create+"--label skep.csi=node --label skep.csi.driver=loop "+testimage.V1, "admin")
	ann(create+"--replicas 2 --mount type=cluster,src=group:blog_disks,dst=/d "+testimage.V1, "")
	s.WantRunning(t, "m1", "blog_web", 2, time.Minute)
	s.wantVolumes(t, "blog_a in use (1 node), blog_b in use (1 node), shop_data in use (1 node)")
}

func TestClusterVolumePlugin(t *testing.T) {
	s := newCSISwarm(t, 1, 1)
	dir := t.TempDir()
	harness.Run(t, "sh", "-c", `mkdir -p "$0/rootfs/bin" && cp /bin/busybox "$1" "$0/rootfs/bin"`, dir, s.file("loopcsi"))
	config, err := json.Marshal(map[string]any{
		"entrypoint": []string{"/bin/loopcsi", "-password=opensesame"},
		"env": []map[string]any{
			{"name": "NODE", "settable": []string{"value"}}, {"name": "CSI_ENDPOINT", "value": "/run/docker/plugins/csi.sock"},
		},
		"interface":       map[string]any{"socket": "csi.sock", "types": []string{"docker.csicontroller/1.0", "docker.csinode/1.0"}},
		"linux":           map[string]any{"capabilities": []string{"CAP_SYS_ADMIN"}, "allowAllDevices": true},
		"propagatedMount": "/data/published",
		"mounts": []map[string]any{
			{"type": "bind", "source": s.store, "destination": "/store", "options": []string{"rbind"}},
			{"type": "bind", "source": "/dev", "destination": "/dev", "options": []string{"rbind"}},
		},
	})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Nodes {
		s.Docker(t, n.Name, "plugin", "create", "loop", dir)
		s.Docker(t, n.Name, "plugin", "set", "loop", "NODE="+n.Name)
		s.Docker(t, n.Name, "plugin", "enable", "loop")
	}
	p := s.deployWriter(t)
	s.wantWrites(t, "", time.Minute)
	s.WantRefused(t, "w1", "in use", "plugin", "disable", "loop")
	s.Dev(t, "kill", "w1")
	harness.Run(t, "rm", "-r", filepath.Join(s.Node(t, "w1").Dir, "data/swarm/worker/csi")) // the node must unmount without its record
	s.Dev(t, "start", "w1")
	s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image",
		"--constraint-rm", "node.role == worker", "--constraint-add", "node.role==manager", "shop_db")
	s.wantWrites(t, "w1", time.Minute)
	if strings.Contains(s.read("events"), "CutOff") {
		t.Error("the volume was detached while it was mounted")
	}
	s.WantProblem(t, "m1", time.Minute)

	s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--label-add", "skep.userns=auto", "shop_db")
	harness.Eventually(t, time.Minute, "root can write in a user namespace", func() error {
		out, err := p.Skep(t, "", "exec", "shop_db", "sh", "-c", `read a b c </proc/self/uid_map; [ $b != 0 ] && echo >>/data/log`)
		if err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

// TestClusterVolumeFailover takes the node of a single-writer volume away, by a partition, together with the leader,
// and by a reboot.
func TestClusterVolumeFailover(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newCSISwarm(t, 3, 2)
	s.startDriver(t, "m3")
	s.deployWriter(t)
	first := s.wantWrites(t, "", time.Minute)

	s.Dev(t, "cut", first)
	cut := time.Now()
	s.wantSkep(t, "explain shop_db", "it is detached when the node's lease has expired")
	second := s.wantWrites(t, first, time.Minute-time.Since(cut))
	t.Logf("the task wrote on %s %v after %s was cut off", second, time.Since(cut).Round(time.Second), first)
	if strings.Contains(s.read("events"), "CutOff") {
		t.Error("the node did not unmount the volume when its lease expired")
	}
	s.Dev(t, "heal", first)
	s.wantSkep(t, "volume dismiss shop_db", "") // the swarm cannot know that the nodes share /store
	s.WantProblem(t, "m1", 2*time.Minute)

	// Without its daemon, the node stops the task but keeps the mount. A new leader waits for the lease again.
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", second)
	time.Sleep(20 * time.Second)
	s.Dev(t, "kill", leader)
	s.wantWrites(t, second, 2*time.Minute)
	if !strings.Contains(s.read("events"), "CutOff") {
		t.Error("the driver did not cut off the node")
	}
	s.Dev(t, "start", leader)
	s.Dev(t, "start", second)
	s.wantSkep(t, "volume dismiss shop_db", "")
	s.WantProblem(t, "m1", 2*time.Minute)

	// The driver refuses to stage the volume on the returned node unless that has removed its former mount.
	s.Docker(t, "m1", "node", "update", "--availability", "drain", first)
	s.wantWrites(t, first, time.Minute)

	// A reboot within the lease keeps the attachment, but not the mounts.
	s.Dev(t, "kill", second, "--containers")
	s.Dev(t, "start", second)
	s.wantWrites(t, first, time.Minute)
}
