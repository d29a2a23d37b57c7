package runtime

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// startService initializes a swarm with a service of three tasks, and returns the result of WantPIDs.
func startService(t *testing.T, d *harness.Daemon) string {
	t.Helper()
	d.Docker(t, "load", "-i", harness.Images(t))
	d.Docker(t, "swarm", "init")
	d.Docker(t, "service", "create", "--quiet", "--name", "web", "--replicas", "3", "--update-monitor", "100ms", testimage.V1)
	return d.WantPIDs(t, 3)
}

// TestDaemons runs several daemons in one network namespace.
func TestDaemons(t *testing.T) {
	t.Parallel()
	portA, portB := harness.FreePort(t), harness.FreePort(t)
	a, b, c := harness.NewDaemon(t), harness.NewDaemon(t), harness.NewDaemon(t)
	a.Start(t, "--listen-addr", portA, "--advertise-addr", portA, "--label", "zone=a", "--runtime", "crun")
	b.Start(t, "--listen-addr", portB, "--advertise-addr", portB)
	c.Start(t, "--listen-addr", portB, "--advertise-addr", portB)
	if root := a.Docker(t, "info", "--format", "{{.DockerRootDir}} {{.DefaultRuntime}} {{.Labels}}"); root != a.DataRoot()+" crun [zone=a]" {
		t.Errorf("docker info printed %q", root)
	}
	since := fmt.Sprint(time.Now().Unix())
	ofA, ofB := startService(t, a), startService(t, b)
	past := a.Docker(t, "events", "--since", since, "--until", fmt.Sprint(time.Now().Unix()+1), "--filter", "type=service",
		"--format", "{{.Action}}")
	if n := strings.Count(past, "create"); n != 1 {
		t.Errorf("the event history has %d creations of a service, want 1: %q", n, past)
	}
	// The port is in use by b.
	out, err := harness.Try(t, 30*time.Second, "docker", "-H", "unix://"+c.Socket(), "swarm", "init")
	if err == nil || !strings.Contains(out, "failed to listen on remote API address: listen tcp "+portB+": bind: address already in use") {
		t.Errorf("init on a port in use: %q, %v", out, err)
	}
	if state := c.Docker(t, "info", "--format", "{{.Swarm.LocalNodeState}}"); state != "inactive" {
		t.Errorf("after a refused init the node is %s", state)
	}
	// A daemon cannot use another daemon's directories.
	for flag, dir := range map[string]string{"--data-root": a.DataRoot(), "--exec-root": a.ExecRoot()} {
		out, err := harness.Try(t, 30*time.Second, harness.SkepBinary(t), append(harness.NewDaemon(t).Args(), flag, dir)...)
		if err == nil || !strings.Contains(out, flag) {
			t.Errorf("a second daemon with the %s of another: %q, %v", flag, out, err)
		}
	}
	for _, file := range []string{
		"docker-state.json", "state.json", "certificates/swarm-node.crt", "certificates/swarm-node.key", "certificates/swarm-root-ca.crt",
		"raft/wal-v3-encrypted", "raft/snap-v3-encrypted", "worker/tasks.db",
	} {
		if _, err := os.Stat(filepath.Join(a.DataRoot(), "swarm", file)); err != nil {
			t.Error(err)
		}
	}
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGKILL} {
		a.Stop(t, sig)
		a.Start(t)
		if now := a.WantPIDs(t, 3); now != ofA {
			t.Errorf("after %s and a start the containers are\n%s\nbefore\n%s", sig, now, ofA)
		}
	}
	a.Stop(t, syscall.SIGTERM)
	a.Start(t, "--stop-tasks")
	a.Stop(t, syscall.SIGTERM)
	for line := range strings.Lines(ofA) {
		if pid := strings.Fields(line)[1]; exec.Command("kill", "-0", pid).Run() == nil {
			t.Errorf("process %s outlived --stop-tasks", pid)
		}
	}
	a.Start(t)
	if now := a.WantPIDs(t, 3); now == ofA {
		t.Error("the tasks were not stopped with the daemon")
	}
	if now := b.WantPIDs(t, 3); now != ofB {
		t.Errorf("the containers of another daemon are\n%s\nbefore\n%s", now, ofB)
	}
}

// TestReload replaces the certificate of a tcp host.
func TestReload(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t)
	addr := harness.FreePort(t)
	pki := harness.NewAuthority(t)
	pki.Issue(t, "server", 1)
	pki.Issue(t, "client", 2)
	tcp := []string{
		"-H", "tcp://" + addr, "--tlscert", pki.Path("server.pem"), "--tlskey", pki.Path("server.key"), "--tlscacert", pki.Path("ca.pem"),
	}
	if out, err := harness.Try(t, 20*time.Second, harness.SkepBinary(t), d.Args(tcp[:2]...)...); err == nil ||
		!strings.Contains(out, "--tlscacert") {
		t.Errorf("a tcp host without certificates: %q, %v", out, err)
	}
	d.Start(t, tcp...)
	client := []string{
		"-H", "tcp://" + addr, "--tlsverify", "--tlscacert", pki.Path("ca.pem"), "--tlscert", pki.Path("client.pem"),
		"--tlskey", pki.Path("client.key"),
	}
	if out := harness.Run(t, "docker", append(client, "version", "--format", "{{.Server.Os}}")...); strings.TrimSpace(out) != "linux" {
		t.Errorf("docker version printed %q", out)
	}
	if out, err := harness.Try(t, 20*time.Second, "curl", "-sSk", "https://"+addr+"/_ping"); err == nil {
		t.Errorf("a client without a certificate was answered: %q", out)
	}
	if n := serial(t, addr, pki); n != 1 {
		t.Fatalf("certificate %d is served", n)
	}
	pki.Issue(t, "server", 3)
	since := fmt.Sprint(time.Now().Unix() - 1)
	if err := d.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 10*time.Second, "the new certificate is served", func() error {
		if n := serial(t, addr, pki); n != 3 {
			return fmt.Errorf("certificate %v", n)
		}
		return nil
	})
	harness.Eventually(t, 10*time.Second, "the reload event", func() error {
		return harness.Contains(d.Docker(t, "events", "--since", since, "--until", fmt.Sprint(time.Now().Unix()+1), "--filter", "event=reload",
			"--format", "{{.Type}} {{.Action}}"), "daemon reload")
	})
	// A failed reload changes nothing.
	if err := os.WriteFile(pki.Path("server.pem"), []byte("no certificate"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := d.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 10*time.Second, "the fault is logged", func() error {
		data, err := os.ReadFile(d.Log)
		if err != nil {
			return err
		}
		return harness.Contains(string(data), "cannot reload the configuration")
	})
	if n := serial(t, addr, pki); n != 3 {
		t.Errorf("after a failed reload certificate %d is served", n)
	}
}

// TestForeignContainerd uses a containerd that the daemon did not start, with runc.
func TestForeignContainerd(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t)
	dir := filepath.Join(d.Dir, "c")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	config := fmt.Sprintf("version = 3\nroot = %q\nstate = %q\n[grpc]\naddress = %q\n", dir+"/root", dir+"/state", dir+"/s")
	if err := os.WriteFile(dir+"/config.toml", []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	containerd := exec.Command(filepath.Join(filepath.Dir(harness.SkepBinary(t)), "skep-containerd"), "--config", dir+"/config.toml",
		"--log-level", "warn")
	if err := containerd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // before the daemon's own, which it has to outlive
		d.Stop(t, syscall.SIGUSR1)
		for _, shim := range harness.ShimsOf(dir + "/s") {
			_ = syscall.Kill(shim, syscall.SIGKILL)
		}
		_ = containerd.Process.Kill()
		_ = containerd.Wait()
	})
	harness.Eventually(t, 20*time.Second, "containerd listens", func() error {
		_, err := os.Stat(dir + "/s")
		return err
	})
	port := harness.FreePort(t)
	d.Start(t, "--containerd", dir+"/s", "--runtime", "runc", "--listen-addr", port, "--advertise-addr", port)
	if out := d.Docker(t, "info", "--format", "{{.DefaultRuntime}} {{.DockerRootDir}}"); out != "runc "+d.DataRoot() {
		t.Errorf("docker info printed %q", out)
	}
	before := startService(t, d)
	d.Stop(t, syscall.SIGTERM)
	// The containerd namespace is found under another path of the data root, also in the format of earlier versions.
	link := filepath.Join(d.Dir, "link")
	if err := errors.Join(os.Symlink(d.DataRoot(), link), os.Remove(d.DataRoot()+"/containerd/namespace")); err != nil {
		t.Fatal(err)
	}
	d.Start(t, "--containerd", dir+"/s", "--runtime", "runc", "--data-root", link)
	if now := d.WantPIDs(t, 3); now != before {
		t.Errorf("after a restart the containers are\n%s\nbefore\n%s", now, before)
	}
}

// TestMachineRestart simulates a power loss of a whole swarm. Volatile state is lost, and the tasks restart as with
// Docker.
func TestMachineRestart(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	m, w := "m1", "w1"
	s.Docker(t, m, "service", "create", "--name", "web", "--mode", "global", "--restart-delay", "1s",
		"--mount", "type=volume,source=keep,target=/keep", testimage.V1)
	before := s.WantRunning(t, m, "web", 2, 30*time.Second)
	s.Docker(t, w, "run", "-d", "--name", "always", "--restart", "always", testimage.V1)
	s.Docker(t, w, "run", "-d", "--name", "never", testimage.V1)
	for _, n := range []string{m, w} {
		s.Dev(t, "kill", n, "--containers")
	}
	for _, n := range []string{m, w} {
		s.Dev(t, "start", n)
	}
	s.Refresh(t)
	s.WantReady(t, m, w)
	after := s.WantRunning(t, m, "web", 2, 60*time.Second)
	for _, old := range before {
		if slices.ContainsFunc(after, func(a harness.Task) bool { return a.ID == old.ID }) {
			t.Errorf("task %s is reported as running, but its host was off", old.Name)
		}
	}
	all, err := s.Tasks(t, m, "web")
	if err != nil {
		t.Fatal(err)
	}
	for _, old := range before {
		i := slices.IndexFunc(all, func(a harness.Task) bool { return a.ID == old.ID })
		if i < 0 || !strings.HasPrefix(all[i].CurrentState, "Failed") || !strings.Contains(all[i].Error, "non-zero exit (255)") {
			t.Errorf("task %s: want it failed with 255 in %+v", old.Name, all)
		}
	}
	harness.Eventually(t, 30*time.Second, "containers with and without a restart policy", func() error {
		out := s.Docker(t, w, "ps", "-a", "--filter", "name=^/always$", "--filter", "name=^/never$", "--format", "{{.Names}} {{.State}}")
		return errors.Join(harness.Contains(out, "always running"), harness.Contains(out, "never exited"))
	})
	if out := s.Docker(t, m, "volume", "ls", "-q"); out != "keep" {
		t.Errorf("volumes: %q", out)
	}
}

// serial returns the serial number of the certificate that a tcp host presents.
func serial(t *testing.T, addr string, a *harness.Authority) int64 {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(a.Path("client.pem"), a.Path("client.key"))
	if err != nil {
		t.Fatal(err)
	}
	d := tls.Dialer{Config: &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: a.Pool(t), MinVersion: tls.VersionTLS12}}
	conn, err := d.DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c, ok := conn.(*tls.Conn)
	if !ok {
		t.Fatalf("%T is not a TLS connection", conn)
	}
	return c.ConnectionState().PeerCertificates[0].SerialNumber.Int64()
}
