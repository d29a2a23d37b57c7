package security

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestUserNamespaces runs tasks and containers in user namespaces: by label, by default and by userns-remap.
func TestUserNamespaces(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	lan := s.NewExternalHost(t)
	t.Run("Tasks", func(t *testing.T) { usernsTasks(t, s, lan) })
	t.Run("PostgreSQL", func(t *testing.T) { usernsPostgres(t, s, lan) })
	t.Run("Remap", func(t *testing.T) { usernsRemap(t, s) })
}

// hostRoots returns the host ID of root in each running container whose name contains name, sorted.
func hostRoots(t *testing.T, s *harness.Swarm, name string) []string {
	t.Helper()
	var roots []string
	for id := range strings.FieldsSeq(s.Docker(t, "m1", "ps", "-q", "--filter", "name="+name)) {
		roots = append(roots, strings.Fields(s.Docker(t, "m1", "exec", id, "cat", "/proc/self/uid_map"))[1])
	}
	slices.Sort(roots)
	return roots
}

// ownersOnDisk returns the distinct owners of the files of a volume, as the host sees them.
func ownersOnDisk(t *testing.T, s *harness.Swarm, volume string) string {
	t.Helper()
	var owners []string
	dir := s.Docker(t, "m1", "volume", "inspect", "-f", "{{.Mountpoint}}", volume)
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var st syscall.Stat_t
		if err == nil && syscall.Lstat(path, &st) == nil { // a database removes files at any time
			owners = append(owners, fmt.Sprint(st.Uid, ":", st.Gid))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(owners)
	return strings.Join(slices.Compact(owners), " ")
}

// wantPublished requests a path at the published port 8080, from a host on the swarm's LAN.
func wantPublished(t *testing.T, s *harness.Swarm, lan *harness.ExternalHost, path string) {
	t.Helper()
	harness.Run(t, "nsenter", "--net="+lan.NetNS,
		"curl", "-fsS", "-m", "5", "--retry", "3", "--retry-all-errors", "http://"+s.Node(t, "m1").Addr+":8080"+path)
}

func wantOutput(t *testing.T, what, got, want string) {
	t.Helper()
	got = strings.Join(strings.Fields(got), " ")
	if got != want {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func usernsTasks(t *testing.T, s *harness.Swarm, lan *harness.ExternalHost) {
	t.Helper()
	private := t.TempDir()
	if err := os.WriteFile(filepath.Join(private, "key"), []byte("root's"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--ipv6", "net")
	s.Pipe(t, "m1", "hush", "secret", "create", "key", "-")
	s.Pipe(t, "m1", "conf", "config", "create", "conf", "-")
	s.CreateService(t, "m1", "app", []string{
		"--label", "skep.userns=auto", "--replicas", "2", "--network", "net", "--publish", "8080:80", "--init",
		"--secret", "source=key,uid=1000,gid=1000,mode=0400", "--config", "conf", "--mount", "src=data,dst=/data",
		"--mount", "type=bind,dst=/host,src=" + private, "--mount", "type=tmpfs,dst=/scratch",
		"--label", "skep.api=discovery", "--label", "skep.api.stacks=*",
		"--label", "skep.post-start=echo hook >/hooked", "--health-cmd", "test -O /etc/passwd", "--health-interval", "500ms",
	}, "serve")
	roots := hostRoots(t, s, "app.")
	if len(roots) != 2 || roots[0] == roots[1] || roots[0] == "0" {
		t.Fatalf("root in the two tasks is %v on the host", roots)
	}
	id := strings.Fields(s.Docker(t, "m1", "ps", "-q", "--filter", `name=app\.`))[0]
	inside := func(script string) string { return s.ExecIn(t, "m1", id, "sh", "-ec", script) }
	wantOutput(t, "owners", inside("busybox stat -c %u / /bin/busybox /etc/hosts /data /conf /run/secrets/key /host/key"),
		"0 0 0 0 0 1000 65534")
	wantOutput(t, "hook and config", inside("cat /hooked /conf"), "hook conf")
	wantOutput(t, "secret", s.Docker(t, "m1", "exec", "-u", "web", id, "cat", "/run/secrets/key"), "hush")
	wantOutput(t, "a file of the host's root", inside("cat /host/key 2>/dev/null || echo refused"), "refused")
	wantOutput(t, "writing", inside("busybox rm /bin/ls; echo >>/etc/passwd; echo >/scratch/f; echo ok >/dev/stdout"), "ok")
	wantOutput(t, "raw sockets, sysfs and the overlay network",
		inside("busybox ping -c1 tasks.app >/dev/null; testapp get http://app/ >/dev/null; cat /sys/class/net/lo/mtu"), "65536")
	wantPublished(t, s, lan, "/")

	// Archives, volumes and images have the IDs that the container sees.
	inside("echo >/data/own; echo >/made; busybox chown 1000:1001 /data/own /made")
	for _, to := range []string{"/data", "/"} {
		s.Docker(t, "m1", "cp", filepath.Join(private, "key"), id+":"+to)
	}
	wantOutput(t, "copied in", inside("busybox stat -c %u:%g /data/key /key"), "0:0 0:0")
	wantOutput(t, "on disk", ownersOnDisk(t, s, "data"), "0:0 1000:1001")
	s.Docker(t, "m1", "commit", id, "committed")
	s.Docker(t, "m1", "create", "--name", "copy", "committed")
	for _, command := range []string{"cp " + id + ":/made -", "export " + id, "export copy"} {
		listed := harness.Run(t, "sh", "-c", "docker -H unix://"+s.Node(t, "m1").Socket+" "+command+" | tar -tv --numeric-owner made")
		wantOutput(t, command, strings.Fields(listed)[1], "1000/1001")
	}
	s.Docker(t, "m1", "rm", "copy")

	// The ranges stay reserved while the daemon restarts.
	s.Dev(t, "kill", "m1")
	s.Dev(t, "start", "m1")
	s.WantReady(t, "m1", "m1")
	s.Docker(t, "m1", "service", "scale", "app=3")
	after := slices.Compact(hostRoots(t, s, "app."))
	if len(after) != 3 || !slices.Contains(after, roots[0]) || !slices.Contains(after, roots[1]) {
		t.Errorf("root was %v on the host, and is %v after a restart and a new task", roots, after)
	}
	pid := s.Docker(t, "m1", "inspect", "-f", "{{.State.Pid}}", id)
	harness.Eventually(t, 30*time.Second, "the task has the new daemon's API socket", func() error {
		_, err := harness.Try(t, 10*time.Second, "curl", "-fsS",
			"--unix-socket", "/proc/"+pid+"/root/var/run/docker.sock", "http://localhost/services")
		return err
	})
	s.WantProblem(t, "m1", time.Minute)
	s.Docker(t, "m1", "service", "rm", "app")

	// A task never runs without its user namespace. ramfs has no idmapped mounts.
	s.CreateService(t, "m1", "unmapped", []string{
		"--detach", "--label", "skep.userns=auto", "--mount", "src=ram,dst=/data,volume-opt=type=ramfs,volume-opt=device=ramfs",
	})
	harness.Eventually(t, time.Minute, "the task fails", func() error {
		return harness.Contains(s.Docker(t, "m1", "service", "ps", "--no-trunc", "unmapped"), "volume ram cannot be used in a user namespace")
	})
	s.Docker(t, "m1", "service", "rm", "unmapped")
	s.WantRefused(t, "m1", "cannot be combined with the label skep.pid=host",
		"service", "create", "--no-resolve-image", "--label", "skep.userns=auto", "--label", "skep.pid=host", testimage.V1)
}

// usernsPostgres switches the user namespace of the database of examples/shop on and off.
func usernsPostgres(t *testing.T, s *harness.Swarm, lan *harness.ExternalHost) {
	t.Helper()
	compose := copyShop(t, s, "m1")
	s.Pipe(t, "m1", "admin\n", "secret", "create", "shop_admin_password", "-")
	s.Pipe(t, "m1", "shop\n", "secret", "create", "shop_db_password", "-")
	skep := func(args ...string) string {
		t.Helper()
		out, err := s.TrySkep(t, 5*time.Minute, "m1", args...)
		if err != nil {
			t.Fatalf("skep %s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return out
	}
	sql := func(statement string) string {
		return skep("exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-qAtc", statement)
	}
	skep("defaults", "set", "userns", "--stack", "shop")
	skep("deploy", "--wait", "--resolve-image", "never", compose)
	if roots := hostRoots(t, s, "shop_"); len(slices.Compact(roots)) != 3 || roots[0] == "0" {
		t.Errorf("root in the three tasks of the stack is %v on the host", roots)
	}
	wantPublished(t, s, lan, "/health")
	sql("CREATE TABLE steps (n serial); INSERT INTO steps DEFAULT VALUES")
	owners := ownersOnDisk(t, s, "shop_data")
	wantOutput(t, "owners on disk", owners, strings.TrimSpace(skep("exec", "shop_db", "sh", "-c", "echo $(id -u postgres):$(id -g postgres)")))
	skep("defaults", "rm", "userns", "--stack", "shop")
	for i, step := range []struct {
		command string
		mapped  bool
	}{{"update --force", false}, {"update --label-add skep.userns=auto", true}, {"rollback", false}} {
		s.Docker(t, "m1", strings.Fields("service "+step.command+" shop_db")...)
		if roots := hostRoots(t, s, "shop_db."); len(roots) != 1 || (roots[0] != "0") != step.mapped {
			t.Errorf("after %s, root is %v on the host", step.command, roots)
		}
		wantOutput(t, "rows after "+step.command, sql("INSERT INTO steps DEFAULT VALUES; SELECT count(*) FROM steps"), fmt.Sprint(i+2))
		wantOutput(t, "owners after "+step.command, ownersOnDisk(t, s, "shop_data"), owners)
	}
	skep("rm", "shop")
}

func usernsRemap(t *testing.T, s *harness.Swarm) {
	t.Helper()
	s.Dev(t, "kill", "m1")
	s.Dev(t, "start", "m1", "--daemon-arg=--userns-remap=default")
	s.WantReady(t, "m1", "m1")
	if err := harness.Contains(s.Docker(t, "m1", "info", "-f", "{{.SecurityOptions}}"), "name=userns"); err != nil {
		t.Error(err)
	}
	root := func(options ...string) string {
		run := slices.Concat([]string{"run", "--rm", "--entrypoint", "cat"}, options, []string{testimage.V1, "/proc/self/uid_map"})
		return strings.Fields(s.Docker(t, "m1", run...))[1]
	}
	s.Docker(t, "m1", "run", "-d", "--name", "donor", "--ipc", "shareable", testimage.V1)
	s.Docker(t, "m1", "restart", "donor")
	donor := hostRoots(t, s, "donor")[0]
	if donor == "0" || root("--network", "none", "--read-only", "-t") == "0" || root("-u", "web") == "0" {
		t.Error("a container runs in the host's user namespace")
	}
	wantOutput(t, "sharing namespaces", root("--network", "container:donor", "--pid", "container:donor", "--ipc", "container:donor"), donor)
	wantOutput(t, "--userns=host", root("--userns", "host", "--privileged"), "0")
	for _, option := range []string{"--privileged", "--network=host", "--pid=host", "--pid=container:donor"} {
		s.WantRefused(t, "m1", "use --userns=host", "run", "--rm", option, testimage.V1)
	}
	s.WantRefused(t, "m1", "outside of the container's user namespace", "exec", "-u", "70000", "donor", "id")
	for _, image := range []string{testimage.V1, "committed"} { // one layer, and two
		s.CreateService(t, "m1", "mounts", []string{"--mount", "type=volume,dst=/image,volume-driver=skep-image,src=" + image})
		wantOutput(t, "mount of "+image, s.ExecInTask(t, "m1", "mounts", "busybox", "stat", "-c", "%u", "/image/etc/passwd"), "0")
		s.Docker(t, "m1", "service", "rm", "mounts")
	}
	s.CreateService(t, "m1", "exempt", []string{"--label", "skep.userns=host"})
	wantOutput(t, "skep.userns=host", hostRoots(t, s, "exempt.")[0], "0")
}
