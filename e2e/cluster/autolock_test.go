package cluster

import (
	"bytes"
	"cmp"
	"errors"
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

const (
	lockedText = `Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.`
	wrongKey   = "SWMKEY-1-AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8"
)

// objectNames are names that the audit log legitimately contains.
func objectNames() []string { return []string{"canary-service", "canary-network", "canary-name"} }

// canaries must not be readable on a locked manager's disk.
func canaries() []string {
	return []string{
		"canary-name",
		"canary-secret", "canary-config", "canary-label", "canary-container-label", "canary-env", "canary-service", "canary-network",
		"BEGIN PRIVATE KEY", "BEGIN EC PRIVATE KEY", "SWMTKN-1-", "SWMKEY-1-",
	}
}

// TestLock tests autolock on three managers: enabling it on a running swarm, unlocking after a restart, rotating the
// key while a manager is down, and disabling it.
func TestLock(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 0)
	m := s.ByRole("manager")
	s.LoadImages(t)
	makeCanaries(t, s, m[0])
	oldKeys := readKeyFiles(t, s)

	if out := s.Docker(t, m[0], "info", "--format", "{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}"); out != "false" {
		t.Errorf("autolock is %s at first", out)
	}
	out := s.Docker(t, m[1], "swarm", "update", "--autolock=true")
	first := unlockKeyIn(out)
	if first == "" || !strings.Contains(out, "docker swarm unlock") {
		t.Fatalf("swarm update --autolock: %q", out)
	}
	for _, n := range m {
		if got := s.Docker(t, n, "swarm", "unlock-key", "-q"); got != first {
			t.Errorf("unlock key on %s is %q, want %q", n, got, first)
		}
		wantSealed(t, s, n, true)
	}
	s.WantRefused(t, m[0], "swarm is not locked", "swarm", "unlock")
	// Keys that were stored unencrypted are replaced: log keys and private keys.
	for _, n := range m {
		wantNothingReadable(t, s, n, append(canaries(), oldKeys...))
	}

	t.Run("Restart", func(t *testing.T) { testRestartLocked(t, s, m, first) })
	second := ""
	t.Run("RotateWhileDown", func(t *testing.T) { second = testRotateWhileDown(t, s, m, first) })
	if second == "" {
		return
	}
	t.Run("Peers", func(t *testing.T) { testPeers(t, s, m, second) })
	t.Run("Shares", func(t *testing.T) { testShares(t, s, m[1], m[0]) })
	t.Run("NewManagers", func(t *testing.T) { testLockedMembership(t, s, m, second) })
	t.Run("Off", func(t *testing.T) {
		s.Docker(t, m[2], "swarm", "update", "--autolock=false")
		for _, n := range m {
			wantSealed(t, s, n, false)
		}
		s.WantRefused(t, m[0], "no unlock key is set", "swarm", "unlock-key")
		s.Dev(t, "kill", m[0])
		s.Dev(t, "start", m[0])
		wantState(t, s, m[0], "active")
	})
}

// testRestartLocked restarts a manager, which stays locked until it gets the correct key.
func testRestartLocked(t *testing.T, s *harness.Swarm, m []string, key string) {
	n := m[1]
	before := s.Docker(t, n, "ps", "-q", "--no-trunc")
	s.Dev(t, "kill", n)
	wantNothingReadable(t, s, n, canaries())
	s.Dev(t, "start", n)
	wantState(t, s, n, "locked")
	wantNothingReadable(t, s, n, canaries())
	if out := s.Docker(t, n, "info", "--format", "{{.Swarm.NodeID}}{{.Swarm.ControlAvailable}}"); out != "false" {
		t.Errorf("a locked node reports %q", out)
	}
	if out := s.Docker(t, n, "info"); !strings.Contains(out, "Swarm: locked") {
		t.Errorf("docker info on a locked node: %s", out)
	}
	for _, command := range [][]string{
		{"node", "ls"},
		{"service", "ls"},
		{"secret", "ls"},
		{"swarm", "ca"},
		{"swarm", "update", "--autolock=false"},
		{"swarm", "unlock-key"},
		{"swarm", "join-token", "worker"},
		{"stack", "ls"},
		{"service", "create", testimage.V1},
	} {
		s.WantRefused(t, n, lockedText, command...)
	}
	s.WantRefused(t, n, "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.", "swarm", "leave")
	if err := unlock(t, s, n, wrongKey); err == nil || !strings.Contains(err.Error(), "swarm could not be unlocked: invalid key provided") {
		t.Errorf("unlocking with a wrong key: %v", err)
	}
	if err := unlock(t, s, n, "SWMKEY-1-x"); err == nil || !strings.Contains(err.Error(), "invalid key string") {
		t.Errorf("unlocking without a key: %v", err)
	}
	wantState(t, s, n, "locked")
	if err := unlock(t, s, n, key); err != nil {
		t.Fatal(err)
	}
	wantState(t, s, n, "active")
	s.WantManagers(t, 3, m)
	if after := s.Docker(t, n, "ps", "-q", "--no-trunc"); before == "" || !strings.Contains(after, before) {
		t.Errorf("containers %q were %q before the lock", after, before)
	}
}

// testRotateWhileDown rotates the key while a manager is down. That manager still unlocks with the old key, and
// switches to the new one when it has caught up.
func testRotateWhileDown(t *testing.T, s *harness.Swarm, m []string, first string) string {
	n := m[2]
	s.Dev(t, "kill", n)
	second := s.Docker(t, m[0], "swarm", "unlock-key", "-q", "--rotate")
	if second == first || !strings.HasPrefix(second, "SWMKEY-1-") {
		t.Fatalf("the rotated key is %q", second)
	}
	s.Dev(t, "start", n)
	wantState(t, s, n, "locked")
	before := readKeyFile(t, s, n)
	if err := unlock(t, s, n, second); err == nil {
		t.Error("the node was unlocked by a key that it cannot know")
	}
	if err := unlock(t, s, n, first); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 20*time.Second, n+" is sealed with the new key", func() error {
		if bytes.Equal(readKeyFile(t, s, n), before) {
			return errors.New("its key file is the old one")
		}
		return nil
	})
	s.Dev(t, "kill", n)
	s.Dev(t, "start", n)
	wantState(t, s, n, "locked")
	if err := unlock(t, s, n, first); err == nil {
		t.Error("the old key unlocks a node that has caught up")
	}
	if err := unlock(t, s, n, second); err != nil {
		t.Fatal(err)
	}
	wantState(t, s, n, "active")
	s.WantManagers(t, 3, m)
	return second
}

// testShares unlocks with two of three shares of the key.
func testShares(t *testing.T, s *harness.Swarm, n, other string) {
	skep := harness.SkepBinary(t)
	shares := strings.Fields(harness.Run(t, skep, "-H", "unix://"+s.Node(t, other).Socket, "lock", "share", "-n", "3", "-m", "2"))
	if len(shares) != 3 {
		t.Fatalf("shares %q", shares)
	}
	s.Dev(t, "kill", n)
	s.Dev(t, "start", n)
	wantState(t, s, n, "locked")
	give := func(texts ...string) error {
		_, err := harness.Try(t, 30*time.Second, "sh",
			"-c", "printf '"+strings.Join(texts, "\\n")+"\\n' | "+skep+" -H unix://"+s.Node(t, n).Socket+" unlock --provider shares")
		return err
	}
	if err := give(shares[1]); err == nil || !strings.Contains(err.Error(), "but 2 are needed") {
		t.Errorf("unlocking with one share: %v", err)
	}
	if err := give(shares[2], shares[0]); err != nil {
		t.Fatal(err)
	}
	wantState(t, s, n, "active")
}

// testPeers enables and disables unlocking of a restarted manager by its peers.
func testPeers(t *testing.T, s *harness.Swarm, m []string, key string) {
	skep, n := harness.SkepBinary(t), m[1]
	peers := func(what string) string {
		t.Helper()
		return harness.Run(t, skep, "-H", "unix://"+s.Node(t, m[0]).Socket, "lock", "peers", what)
	}
	credential := filepath.Join(s.Node(t, n).Dir, "data/swarm/certificates/unlock-peers")
	if out := peers("status"); !strings.HasPrefix(out, "off") {
		t.Errorf("at first: %s", out)
	}
	peers("on")
	registered := func() {
		t.Helper()
		harness.Eventually(t, 20*time.Second, "all managers are registered", func() error {
			if out := peers("status"); !strings.Contains(out, "3 managers can be unlocked") {
				return harness.Unexpected(out, nil)
			}
			return nil
		})
	}
	registered()
	first, err := os.ReadFile(credential)
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", n)
	wantNothingReadable(t, s, n, append(canaries(), key))
	s.Dev(t, "start", n)
	wantState(t, s, n, "active")
	s.WantManagers(t, 3, m)
	registered()
	if next, err := os.ReadFile(credential); err != nil || bytes.Equal(next, first) {
		t.Errorf("the credential stayed the same (%v)", err)
	}
	// A used credential unlocks nothing.
	s.Dev(t, "kill", n)
	if err := os.WriteFile(credential, first, 0o600); err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "start", n)
	harness.Eventually(t, 20*time.Second, n+" reports why it stays locked", func() error {
		out, err := s.TryDocker(t, 10*time.Second, n, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.Error}}")
		if err != nil || !strings.HasPrefix(out, "locked ") || !strings.Contains(out, "it was used, replaced, or never registered") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	if err := unlock(t, s, n, key); err != nil {
		t.Fatal(err)
	}
	wantState(t, s, n, "active")
	s.WantManagers(t, 3, m)
	peers("off")
	harness.Eventually(t, 20*time.Second, "the credential is deleted", func() error {
		_, err := os.Stat(credential)
		if !errors.Is(err, fs.ErrNotExist) {
			return cmp.Or(err, fmt.Errorf("%s is there", credential))
		}
		return nil
	})
	s.Dev(t, "kill", n)
	s.Dev(t, "start", n)
	wantState(t, s, n, "locked")
	if err := unlock(t, s, n, key); err != nil {
		t.Fatal(err)
	}
	wantState(t, s, n, "active")
	s.WantManagers(t, 3, m)
}

// testLockedMembership checks that demotion decrypts a manager's key file, and that promotion encrypts it immediately.
func testLockedMembership(t *testing.T, s *harness.Swarm, m []string, key string) {
	n := m[2]
	s.DockerAfterElection(t, m[0], "node", "demote", n)
	s.WantWorker(t, n)
	wantSealed(t, s, n, false)
	s.Dev(t, "kill", n)
	s.Dev(t, "start", n)
	wantState(t, s, n, "active") // workers are not locked
	s.DockerAfterElection(t, m[0], "node", "promote", n)
	s.WantManagers(t, 3, m)
	wantSealed(t, s, n, true)
	s.Dev(t, "kill", n)
	s.Dev(t, "start", n)
	wantState(t, s, n, "locked")
	if err := unlock(t, s, n, key); err != nil {
		t.Fatal(err)
	}
	wantState(t, s, n, "active")
	s.WantManagers(t, 3, m)
}

// makeCanaries fills the swarm with what must not be readable, and runs it on every node.
func makeCanaries(t *testing.T, s *harness.Swarm, m string) {
	t.Helper()
	for kind, value := range map[string]string{"secret": "canary-secret", "config": "canary-config"} {
		file := filepath.Join(t.TempDir(), kind)
		if err := os.WriteFile(file, []byte(value), 0o600); err != nil {
			t.Fatal(err)
		}
		s.Docker(t, m, kind, "create", "--label", "canary-label=yes", "canary-name-"+kind, file)
	}
	s.Docker(t, m, "network", "create", "-d", "overlay", "canary-network")
	s.Docker(t, m, "service", "create", "--name", "canary-service", "--mode", "global", "--label", "canary-label=yes",
		"--network", "canary-network",
		"--container-label", "canary-container-label=yes", "--env", "E=canary-env", "--secret", "canary-name-secret",
		"--config", "canary-name-config",
		testimage.V1)
	s.WantRunning(t, m, "canary-service", len(s.Nodes), 30*time.Second)
}

// unlock unlocks a node with the docker client.
func unlock(t *testing.T, s *harness.Swarm, node, key string) error {
	t.Helper()
	_, err := harness.Try(t, 30*time.Second, "sh", "-c", "echo "+key+" | docker -H unix://"+s.Node(t, node).Socket+" swarm unlock")
	return err
}

func wantState(t *testing.T, s *harness.Swarm, node, want string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, node+" is "+want, func() error {
		out, err := s.TryDocker(t, 10*time.Second, node, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.Error}}")
		if err != nil || !strings.HasPrefix(out, want+" ") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

func readKeyFile(t *testing.T, s *harness.Swarm, node string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(s.Node(t, node).Dir, "data/swarm/certificates/swarm-node.key"))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// wantSealed waits until a node's key file is encrypted, or unencrypted.
func wantSealed(t *testing.T, s *harness.Swarm, node string, want bool) {
	t.Helper()
	harness.Eventually(t, 20*time.Second, "the key file is updated", func() error {
		key := string(readKeyFile(t, s, node))
		if strings.Contains(key, "BEGIN ENCRYPTED PRIVATE KEY") != want || strings.Contains(key, "BEGIN PRIVATE KEY") == want {
			return harness.Unexpected(key, nil)
		}
		return nil
	})
}

// readKeyFiles returns a line of each node's private key and its data keys, as stored unencrypted on disk.
func readKeyFiles(t *testing.T, s *harness.Swarm) []string {
	t.Helper()
	var lines []string
	for _, n := range s.Nodes {
		for line := range strings.Lines(string(readKeyFile(t, s, n.Name))) {
			line = strings.TrimSpace(line)
			if _, key, ok := strings.Cut(line, "raft-dek: "); ok {
				lines = append(lines, key)
			} else if len(line) == 64 && !strings.Contains(line, ": ") {
				lines = append(lines, line)
			}
		}
	}
	if len(lines) < 2*len(s.Nodes) {
		t.Fatalf("key files hold %q", lines)
	}
	return lines
}

// wantNothingReadable waits until no file of a node's data shows any of words.
func wantNothingReadable(t *testing.T, s *harness.Swarm, node string, words []string) {
	t.Helper()
	root := filepath.Join(s.Node(t, node).Dir, "data")
	harness.Eventually(t, 20*time.Second, "nothing is readable on "+node, func() error {
		var found []string
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if path == root {
				return err
			}
			if err != nil || !d.Type().IsRegular() {
				return nil //nolint:nilerr // gone in the meantime
			}
			if strings.Contains(path, "/io.containerd.content.v1.content/") || strings.Contains(path, "/io.containerd.snapshotter.v1.") {
				return nil // images
			}
			data, err := os.ReadFile(path)
			if err != nil {
				return nil //nolint:nilerr // gone in the meantime
			}
			audit := strings.HasPrefix(path, filepath.Join(root, "audit"))
			for _, w := range words {
				if audit && slices.Contains(objectNames(), w) {
					continue
				}
				if bytes.Contains(data, []byte(w)) {
					found = append(found, path+": "+w)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return fmt.Errorf("readable:\n%s", strings.Join(found, "\n"))
		}
		return nil
	})
}

// unlockKeyIn returns the unlock key that a command printed.
func unlockKeyIn(out string) string {
	for word := range strings.FieldsSeq(out) {
		if strings.HasPrefix(word, "SWMKEY-1-") {
			return word
		}
	}
	return ""
}

// programOf writes a program that runs a command.
func programOf(t *testing.T, dir, command string) string {
	t.Helper()
	path := filepath.Join(dir, "program")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+command+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestInitLocked initializes a swarm with autolock, and leaves one whose key is lost.
func TestInitLocked(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t)
	d.Start(t)
	address := []string{"--advertise-addr", "127.0.0.1", "--listen-addr", harness.FreePort(t)}
	out := d.Docker(t, append([]string{"swarm", "init", "--autolock"}, address...)...)
	key := unlockKeyIn(out)
	if key == "" || d.Docker(t, "swarm", "unlock-key", "-q") != key {
		t.Fatalf("swarm init --autolock: %s", out)
	}
	d.Docker(t, "node", "update", "--label-add", "canary-node=yes", d.Docker(t, "node", "ls", "-q"))
	d.Stop(t, syscall.SIGTERM)
	d.Start(t)
	state := func(want string) {
		t.Helper()
		if got := d.Docker(t, "info", "--format", "{{.Swarm.LocalNodeState}}"); got != want {
			t.Fatalf("the node is %s, want %s", got, want)
		}
	}
	state("locked")
	d.Stop(t, syscall.SIGKILL)
	d.Start(t)
	state("locked")
	harness.Run(t, "sh", "-c", "echo "+key+" | docker -H unix://"+d.Socket()+" swarm unlock")
	if out := d.Docker(t, "node", "inspect", "self",
		"--format", "{{.Spec.Labels}} {{.ManagerStatus.Leader}}"); out != "map[canary-node:yes] true" {
		t.Errorf("after unlocking the node is %s", out)
	}
	// A key program unlocks the daemon automatically, and is retried if it fails.
	d.Stop(t, syscall.SIGTERM)
	given := filepath.Join(d.Dir, "given")
	program := programOf(t, d.Dir, `grep -q '"op":"unlock","cluster_id":".*","node_id":".*","kek_version":[0-9]' && cat `+given)
	d.Start(t, "--unlock-provider", "exec:"+program)
	state("locked")
	if err := os.WriteFile(given, []byte(key+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 20*time.Second, "the provider unlocks", func() error {
		if out := d.Docker(t, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}"); out != "active true" {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	d.Stop(t, syscall.SIGTERM)
	d.Start(t)
	state("locked")
	if out, err := harness.Try(t, 10*time.Second, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "unlock",
		"--provider", "exec:/bin/false"); err == nil {
		t.Errorf("unlocked by /bin/false: %s", out)
	}
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "unlock", "--provider", "exec:"+programOf(t, d.Dir, "cat "+given))
	state("active")
	d.Stop(t, syscall.SIGTERM)
	d.Start(t)
	state("locked")
	d.Docker(t, "swarm", "leave", "--force")
	state("inactive")
	d.Docker(t, append([]string{"swarm", "init"}, address...)...)
	state("active")
	d.Docker(t, "swarm", "leave", "--force")
}
