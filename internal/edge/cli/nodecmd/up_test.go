package nodecmd

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/cli/swarmcmd"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "daemon" {
		os.Exit(runFakeDaemon(os.Args[2:]))
	}
	if os.Geteuid() == 0 && os.Getenv(isolatedVariable) == "" && exec.Command("unshare", "--net", "ip", "link", "set", "lo", "up").Run() == nil {
		// In a network namespace, `skep up` does not find its ports taken by a node on this host, as after `make up`.
		unshare, _ := exec.LookPath("unshare")
		args := append([]string{"unshare", "--net", "sh", "-c", `ip link set lo up && exec "$@"`, "sh"}, os.Args...)
		panic(unix.Exec(unshare, args, append(os.Environ(), isolatedVariable+"=1")))
	}
	m.Run()
}

const isolatedVariable = "SKEP_TEST_ISOLATED"

// runFakeDaemon is the daemon that `skep up` starts in tests. It serves a fake swarm until it is signaled.
func runFakeDaemon(args []string) int {
	f := fakeswarm.New()
	f.State = swarm.LocalNodeStateInactive
	socket := ""
	for _, a := range args {
		if s, ok := strings.CutPrefix(a, "--host=unix://"); ok {
			socket = s
		}
		if a == "--label=broken=1" {
			println("this daemon is broken")
			return 1
		}
	}
	release, err := lockDirs(flagOf(args, "--data-root"), flagOf(args, "--exec-root"))
	if err != nil {
		println(err.Error())
		return 1
	}
	defer release()
	l, err := net.Listen("unix", socket)
	if err != nil {
		println(err.Error())
		return 1
	}
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGUSR1)
	defer stop()
	go func() { _ = http.Serve(l, f) }()
	<-ctx.Done()
	return 0
}

func flagOf(args []string, flag string) string {
	for _, a := range args {
		if value, ok := strings.CutPrefix(a, flag+"="); ok {
			return value
		}
	}
	return ""
}

// lockDirs locks directories as a daemon does.
func lockDirs(dirs ...string) (release func(), err error) {
	var files []*os.File
	release = func() {
		for _, f := range files {
			_ = f.Close()
		}
	}
	for _, dir := range dirs {
		f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
		if err == nil {
			files = append(files, f)
			err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		}
		if err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}

// newNode returns a runner of commands for a node in directories of its own.
func newNode(t *testing.T) (dir string, run func(args ...string) (string, error)) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root, as nodes do")
	}
	if systemdRuns() {
		t.Skip("systemd runs, and the test must not install a unit")
	}
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// A test's own directory has too long a name for the sockets below it.
	dir, err = os.MkdirTemp("/tmp", "s") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	run = func(args ...string) (string, error) {
		var out bytes.Buffer
		env := map[string]string{"DOCKER_CONFIG": filepath.Join(dir, "docker")}
		a := &cmdutil.App{Env: cmdutil.Env{
			In: strings.NewReader(""), Out: &out, Err: &out, Executable: exe, Getenv: func(k string) string { return env[k] }, Environ: os.Environ,
			Lock: func(dataRoot, execRoot string) (func(), error) { return lockDirs(dataRoot, execRoot) },
			ClearNetwork: func(_ context.Context, dataRoot, execRoot string) error {
				return os.WriteFile(filepath.Join(dir, "cleared"), []byte(dataRoot+" "+execRoot), 0o600)
			},
		}}
		root := &cobra.Command{Use: "skep", SilenceErrors: true, SilenceUsage: true}
		a.AddFlags(root)
		root.AddCommand(Commands(a)...)
		root.AddCommand(swarmcmd.Commands(a)...) // for status
		root.SetArgs(args)
		err := root.ExecuteContext(t.Context())
		return out.String(), err
	}
	t.Cleanup(func() {
		if p, err := process.ReadPIDFile(filepath.Join(dir, "run", "skep.pid")); err == nil {
			_ = p.Kill(context.Background())
		}
	})
	return dir, run
}

func TestUpAndDown(t *testing.T) {
	dir, run := newNode(t)
	socket := filepath.Join(dir, "s")
	flags := []string{
		"up", "--data-root=" + dir + "/data", "--exec-root=" + dir + "/run", "--host=unix://" + socket, "--cgroup-parent=/skep-cli-test",
	}
	out, err := run(flags...)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"starting the node in the background", "creating a swarm", "manager n1 is up at unix://" + socket} {
		if !strings.Contains(out, want) {
			t.Errorf("want %q in\n%s", want, out)
		}
	}
	p, err := process.ReadPIDFile(filepath.Join(dir, "run", "skep.pid"))
	if err != nil {
		t.Fatal(err)
	}
	if out, err := run("status"); err == nil && strings.Contains(out, "n1: manager") { // the host may have a node of its own
		t.Errorf("status found the node without its context: %s", out)
	}
	if err := os.WriteFile(filepath.Join(dir, "docker", "config.json"), []byte(`{"currentContext":"skep"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := run("status"); err != nil || !strings.Contains(out, "n1: manager") {
		t.Errorf("status through the context: %v\n%s", err, out)
	}
	if out, err := run(flags...); err != nil || !strings.Contains(out, "the node is already running") {
		t.Errorf("second up: %v\n%s", err, out)
	}
	if _, err := run(append(flags, "--label=a=b")...); err == nil || !strings.Contains(err.Error(), "with other flags") {
		t.Errorf("up with other flags: %v", err)
	}
	out, err = run("down", "--data-root="+dir+"/data")
	if err != nil || !strings.Contains(out, "its data is in") {
		t.Errorf("down: %v\n%s", err, out)
	}
	if p.Alive() {
		t.Error("the daemon is alive after down")
	}
	if entries, err := os.ReadDir(filepath.Join(dir, "run")); err != nil || len(entries) != 0 {
		t.Errorf("left in the exec root: %v, %v", entries, err)
	}
	if !localfile.Exists(filepath.Join(dir, "data", "skep.log")) || len(contexts(t, filepath.Join(dir, "docker"))) != 0 {
		t.Error("down removed data, or left the context")
	}
	if _, err := run(flags...); err != nil {
		t.Fatalf("up after down: %v", err)
	}
	if out, err := run("down", "--data-root="+dir+"/data", "--keep-data=false", "--yes"); err != nil || !strings.Contains(out, "leaving the swarm") {
		t.Errorf("down without data: %v\n%s", err, out)
	}
	if entries, err := os.ReadDir(filepath.Join(dir, "data")); err != nil || len(entries) != 0 {
		t.Errorf("left in the data root: %v, %v", entries, err)
	}
	if out, err := run("down", "--data-root="+dir+"/data", "--exec-root="+dir+"/run"); err != nil ||
		!strings.Contains(out, "there is no node to stop") {
		t.Errorf("down of nothing: %v\n%s", err, out)
	}
}

// TestDownClearsWhatAForeignDaemonLeft checks that down stops the containerd of a daemon that `skep up` did not start,
// but not while that daemon runs.
func TestDownClearsWhatAForeignDaemonLeft(t *testing.T) {
	dir, run := newNode(t)
	if err := os.MkdirAll(filepath.Join(dir, "run"), 0o700); err != nil {
		t.Fatal(err)
	}
	play := func(name, text string) process.Process {
		t.Helper()
		p, err := process.Start(process.Command{
			Path: "/bin/bash", Args: []string{"-c", "exec -a " + name + " /bin/bash -c 'sleep 60; exit' x " + text}, Log: filepath.Join(dir, "log"),
		})
		if errors.Is(err, os.ErrNotExist) {
			t.Skip("needs bash")
		} else if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Kill(context.Background()) })
		return p
	}
	down := []string{"down", "--data-root=" + dir + "/data", "--exec-root=" + dir + "/run"}
	daemon := foreignDaemon(t, dir)
	helper := play("containerd", "--config "+dir+"/data/containerd/config.toml")
	awaitArgs(t, helper)
	if _, err := run(down...); err == nil || !strings.Contains(err.Error(), "stop it first") {
		t.Errorf("down while a daemon runs: %v", err)
	}
	if err := daemon.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if out, err := run(down...); err != nil || !strings.Contains(out, "removing what a stopped daemon left") {
		t.Errorf("down: %v\n%s", err, out)
	}
	if helper.Alive() {
		t.Error("its containerd is alive")
	}
	if got, err := os.ReadFile(filepath.Join(dir, "cleared")); err != nil || string(got) != dir+"/data "+dir+"/run" {
		t.Errorf("networks removed of %q, %v", got, err)
	}
}

// foreignDaemon starts a daemon by hand in dir/data, with another exec root than dir/run, and
// returns when it works.
func foreignDaemon(t *testing.T, dir string) process.Process {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.MkdirAll(dir+"/data", 0o700), os.MkdirAll(dir+"/other", 0o700)); err != nil {
		t.Fatal(err)
	}
	p, err := process.Start(process.Command{
		Path: exe, Args: []string{"daemon", "--data-root=" + dir + "/data", "--exec-root=" + dir + "/other", "--host=unix://" + dir + "/o"},
		Env: os.Environ(), Log: dir + "/log",
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Kill(context.Background()) })
	for process.Ping(t.Context(), dir+"/o") != nil {
		if !p.Alive() || t.Context().Err() != nil {
			t.Fatalf("the daemon does not start: %s", process.Tail(dir+"/log", 1000))
		}
		time.Sleep(time.Millisecond)
	}
	return p
}

// TestDownFindsTheDaemonThatRuns checks that down finds the running daemon if the pid file names a concurrent start
// that failed.
func TestDownFindsTheDaemonThatRuns(t *testing.T) {
	dir, run := newNode(t)
	flags := []string{
		"up", "--data-root=" + dir + "/data", "--exec-root=" + dir + "/run", "--host=unix://" + dir + "/s", "--cgroup-parent=/skep-cli-test",
	}
	errs := make(chan error, 3)
	for range cap(errs) {
		go func() {
			_, err := run(flags...)
			errs <- err
		}()
	}
	for range cap(errs) {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	holder, found := lockHolder(dir + "/data")
	if !found {
		t.Fatal("no daemon runs")
	}
	t.Cleanup(func() { _ = holder.Kill(context.Background()) })
	if p, err := process.ReadPIDFile(dir + "/run/skep.pid"); err != nil || p != holder.Process {
		t.Errorf("the pid file names %v, %v; %v runs", p, err, holder.Process)
	}
	if err := os.WriteFile(dir+"/run/skep.pid", []byte("1\n1\n"), 0o600); err != nil { // as such a start left it
		t.Fatal(err)
	}
	if out, err := run("down", "--data-root="+dir+"/data", "--keep-data=false", "--yes"); err != nil || holder.Alive() {
		t.Errorf("down: %v, and the daemon runs: %v\n%s", err, holder.Alive(), out)
	}
}

// TestDownKeepsTheDataOfARunningDaemon checks that down keeps the data of a daemon that was started manually after
// `skep up`.
func TestDownKeepsTheDataOfARunningDaemon(t *testing.T) {
	dir, run := newNode(t)
	if _, err := run("up", "--data-root="+dir+"/data", "--exec-root="+dir+"/run", "--host=unix://"+dir+"/s",
		"--cgroup-parent=/skep-cli-test"); err != nil {
		t.Fatal(err)
	}
	p, err := process.ReadPIDFile(dir + "/run/skep.pid")
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	foreignDaemon(t, dir)
	if _, err := run("down", "--data-root="+dir+"/data", "--keep-data=false", "--yes"); err == nil || !strings.Contains(err.Error(), "stop it first") {
		t.Errorf("down: %v", err)
	}
	if !localfile.Exists(dir + "/data/up.json") {
		t.Error("the data are gone")
	}
}

// awaitArgs waits until a shell has taken the name containerd.
func awaitArgs(t *testing.T, p process.Process) {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Second); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		found, err := process.Select(func(e process.Entry) bool {
			return e.Process == p && len(e.Args) > 0 && e.Args[0] == "containerd"
		})
		if err != nil {
			t.Fatal(err)
		}
		if len(found) > 0 {
			return
		}
	}
	t.Fatal("the shell does not become what it plays")
}

func TestUpShowsTheLogOfABrokenDaemon(t *testing.T) {
	dir, run := newNode(t)
	_, err := run("up", "--data-root="+dir+"/data", "--exec-root="+dir+"/run", "--host=unix://"+dir+"/s",
		"--label=broken=1", "--cgroup-parent=/skep-cli-test")
	if err == nil || !strings.Contains(err.Error(), "this daemon is broken") {
		t.Errorf("got %v", err)
	}
	if out, err := run("down", "--data-root="+dir+"/data"); err != nil {
		t.Errorf("down after a failed up: %v\n%s", err, out)
	}
}

func TestUpRefusesAForeignDaemon(t *testing.T) {
	dir, run := newNode(t)
	_, host := fakeswarm.Start(t)
	_, err := run("up", "--data-root="+dir+"/data", "--exec-root="+dir+"/run", "--host="+host)
	if err == nil || !strings.Contains(err.Error(), "which `skep up` did not start, answers at") {
		t.Errorf("got %v", err)
	}
}

func TestUpAcceptsNewFlagsOutsideASwarm(t *testing.T) {
	dir, run := newNode(t)
	flags := []string{
		"up", "--data-root=" + dir + "/data", "--exec-root=" + dir + "/run", "--host=unix://" + dir + "/s", "--cgroup-parent=/skep-cli-test",
	}
	if _, err := run(append(flags, "--no-swarm")...); err != nil {
		t.Fatal(err)
	}
	if out, err := run(append(flags, "--label=a=b")...); err != nil || !strings.Contains(out, "with the new flags") {
		t.Errorf("up with other flags: %v\n%s", err, out)
	}
}

func TestReadToken(t *testing.T) {
	for in, want := range map[string]string{"SWMTKN-1-x": "SWMTKN-1-x", " SWMTKN-1-x\r\nmore": "SWMTKN-1-x", "\n": "", "": ""} {
		if got, err := readToken(strings.NewReader(in)); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v", in, got, err)
		}
	}
}

func TestAdvisedCommandLine(t *testing.T) {
	c := upCommand(&cmdutil.App{Env: cmdutil.Env{Getenv: os.Getenv}})
	if err := c.ParseFlags([]string{"--join", "-", "--label", "a=it's", "--open-firewall=false", "[fd00::1]:2377"}); err != nil {
		t.Fatal(err)
	}
	const want = `sudo skep up --join=- --label='a=it'\''s' --open-firewall '[fd00::1]:2377'`
	if got := (commandLine{flags: c.Flags(), sudo: true}).with(openFirewallFlag); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestUpJoins(t *testing.T) {
	dir, run := newNode(t)
	flags := []string{
		"up", "--data-root=" + dir + "/data", "--exec-root=" + dir + "/run", "--host=unix://" + dir + "/s", "--cgroup-parent=/skep-cli-test",
	}
	manager := httptest.NewServer(http.NotFoundHandler())
	defer manager.Close()
	addr := manager.Listener.Addr().String()
	out, err := run(append(flags, "--join", "SWMTKN-1-x", addr)...)
	if err != nil || !strings.Contains(out, "joining the swarm at "+addr) {
		t.Errorf("join: %v\n%s", err, out)
	}
	if out, err := run(append(flags, "--join", "SWMTKN-1-x", addr)...); err != nil || !strings.Contains(out, "is already in a swarm") {
		t.Errorf("second join: %v\n%s", err, out)
	}
	if _, err := run("down", "--data-root="+dir+"/data"); err != nil {
		t.Error(err)
	}
}

// The record in a copied data root must not lead `skep down` or `skep restart` to the original.
func TestInstallationInCopiedDataRoot(t *testing.T) {
	original, copied := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	if err := (installation{DataRoot: original, Args: []string{"daemon", "--data-root", original}}).record(); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(copied, os.DirFS(original)); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{original, copied} {
		i, err := readInstalled(dir)
		if err != nil || i.DataRoot != dir || !slices.Equal(i.Args[len(i.Args)-2:], []string{"--data-root", dir}) {
			t.Errorf("%s: %+v, %v", dir, i, err)
		}
	}
}

func TestDaemonArgs(t *testing.T) {
	a := &cmdutil.App{Env: cmdutil.Env{Getenv: os.Getenv}}
	c := upCommand(a)
	if err := c.ParseFlags([]string{
		"--label", "a=1", "--label", "b=2", "--join", "x", "--stop-tasks", "-H", "unix:///s", "--data-root", "/d",
	}); err != nil {
		t.Fatal(err)
	}
	got := daemonconfig.ArgsFromFlags(c.Flags())
	slices.Sort(got)
	if diff := cmp.Diff([]string{"--data-root=/d", "--host=unix:///s", "--label=a=1", "--label=b=2", "--stop-tasks=true"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestHelperOf(t *testing.T) {
	for line, want := range map[string]bool{
		"/usr/lib/skep/skep-containerd --config /data/containerd/config.toml": true,
		"/opt/skep/containerd --config /data/containerd/config.toml":          true,
		"/opt/skep/containerd --config=/data/containerd/config.toml":          true,
		"/opt/skep/containerd-shim-skep-v1 -address /run/x/containerd.sock":   true,
		"/usr/bin/containerd":                                              false,
		"/usr/bin/containerd --config /data2/config.toml":                  false,
		"/usr/bin/containerd-shim-runc-v2 -address /run/containerd/c.sock": false,
		"tail -f /data/skep.log":                                           false,
		"":                                                                 false,
	} {
		if got := helperOf(process.Entry{Args: strings.Fields(line)}, "/run/x", "/data"); got != want {
			t.Errorf("%q: %v", line, got)
		}
	}
}

// contexts returns the docker contexts in a configuration directory.
func contexts(t *testing.T, dir string) []os.DirEntry {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(dir, "contexts", "meta"))
	if err != nil {
		t.Fatal(err)
	}
	return entries
}
