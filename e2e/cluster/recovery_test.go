package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestDisasters loses the quorum of a locked swarm, recovers from one manager's state, and then from a backup.
func TestDisasters(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 1)
	m, w := s.ByRole("manager"), s.ByRole("worker")[0]
	s.LoadImages(t)
	s.Docker(t, m[0], "service", "create", "--name", "web", "--replicas", "2", "--constraint", "node.role==worker", testimage.V1)
	key := unlockKeyIn(s.Docker(t, m[0], "swarm", "update", "--autolock=true"))
	s.WantRunning(t, m[0], "web", 2, 30*time.Second)
	for _, n := range m {
		wantSealed(t, s, n, true)
	}
	for _, n := range m {
		s.Dev(t, "kill", n)
	}
	survivor := m[2]
	t.Run("Recover", func(t *testing.T) { testRecover(t, s, survivor, key) })
	t.Run("ForceNewCluster", func(t *testing.T) { testForceNewCluster(t, s, m, w, key) })
	t.Run("Backup", func(t *testing.T) { testBackup(t, s, m, w, key) })
}

// testRecover inspects the disk of a stopped, locked manager.
func testRecover(t *testing.T, s *harness.Swarm, n, key string) {
	before := readKeyFile(t, s, n)
	f := s.RecoveryFacts(t, n, "")
	if f.Running || !f.InSwarm || !f.Manager || !f.Locked || f.Opened || f.Log == nil || f.Log.Commit == 0 || len(f.Log.Members) > 0 ||
		len(f.Damage) > 0 {
		t.Errorf("a locked manager's disk: %+v, log %+v", f, f.Log)
	}
	f = s.RecoveryFacts(t, n, key)
	if !f.Opened || f.Log == nil || len(f.Log.Members) != 3 || len(f.Damage) > 0 {
		t.Errorf("a locked manager's disk with its key: %+v, log %+v", f, f.Log)
	}
	if out, err := harness.Try(t, 10*time.Second, harness.SkepBinary(t), "recover", "--unlock-key", "/dev/null",
		filepath.Join(s.Node(t, n).Dir, "data")); err == nil {
		t.Errorf("recover with an empty key: %s", out)
	}
	text := harness.Run(t, harness.SkepBinary(t), "recover", filepath.Join(s.Node(t, n).Dir, "data"))
	for _, want := range []string{"not running", "skep unlock", "skep nodes recover-quorum --advertise-addr " + s.Node(t, n).Addr} {
		if !strings.Contains(text, want) {
			t.Errorf("skep recover does not print %q:\n%s", want, text)
		}
	}
	if string(readKeyFile(t, s, n)) != string(before) {
		t.Error("skep recover changed the key file")
	}
}

// testForceNewCluster recovers with one locked manager of three.
func testForceNewCluster(t *testing.T, s *harness.Swarm, m []string, w, key string) {
	n := m[2]
	s.Dev(t, "start", n)
	wantState(t, s, n, "locked")
	s.WantRefused(t, n, lockedText, "swarm", "init", "--force-new-cluster")
	if err := unlock(t, s, n, key); err != nil {
		t.Fatal(err)
	}
	s.WantRefused(t, n, "The swarm does not have a leader", "service", "ls")
	addr := s.Node(t, n).Addr
	out := s.Docker(t, n, "swarm", "init", "--force-new-cluster", "--advertise-addr", addr)
	if !strings.Contains(out, "is now a manager") || !strings.Contains(out, addr+":2377") {
		t.Errorf("swarm init --force-new-cluster: %s", out)
	}
	if got := s.Docker(t, n, "swarm", "unlock-key", "-q"); got != key {
		t.Errorf("the unlock key became %q", got)
	}
	s.Docker(t, n, "service", "update", "--detach", "--env-add", "AFTER=force", "web")
	s.WantReady(t, n, w)
	s.WantRunning(t, n, "web", 2, 40*time.Second)
	// The lost ones are removed, and come back as new nodes.
	for _, lost := range m[:2] {
		s.DockerAfterElection(t, n, "node", "demote", lost)
		s.Docker(t, n, "node", "rm", "--force", lost)
	}
	for _, lost := range m[:2] {
		s.Dev(t, "start", lost)
		wantState(t, s, lost, "locked")
		s.Docker(t, lost, "swarm", "leave", "--force")
	}
	s.Docker(t, m[0], "swarm", "join", "--token", s.Docker(t, n, "swarm", "join-token", "-q", "manager"), addr+":2377")
	wantSealed(t, s, m[0], true)
	s.Docker(t, m[0], "service", "inspect", "web")
}

// testBackup backs up the swarm, loses both managers permanently, and restores it on a host with the address of one of
// them.
func testBackup(t *testing.T, s *harness.Swarm, m []string, w, key string) {
	skep, dir := harness.SkepBinary(t), t.TempDir()
	host := func(n string) string { return "unix://" + s.Node(t, n).Socket }
	identity, file := filepath.Join(dir, "key"), filepath.Join(dir, "swarm.backup")
	recipient := strings.TrimSpace(harness.Run(t, skep, "backup", "keygen", "-o", identity))
	secret := filepath.Join(dir, "secret")
	if err := os.WriteFile(secret, []byte("canary-secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Docker(t, m[2], "secret", "create", "password", secret)
	// Through a follower, which holds what the leader has acknowledged.
	harness.Run(t, skep, "-H", host(m[0]), "backup", "create", "-r", recipient, "-o", file)
	if data, err := os.ReadFile(file); err != nil || len(data) == 0 || strings.Contains(string(data), "canary") ||
		strings.Contains(string(data), "SWMTKN") {
		t.Errorf("the backup is missing or not encrypted: %v", err)
	}
	s.Docker(t, m[2], "service", "create", "--detach", "--name", "later", testimage.V1)
	for _, n := range []string{m[0], m[2]} {
		s.Docker(t, n, "swarm", "leave", "--force")
	}
	other := filepath.Join(dir, "other")
	harness.Run(t, skep, "backup", "keygen", "-o", other)
	if out, err := harness.Try(t, 20*time.Second, skep, "-H", host(m[2]), "backup", "restore", "-i", other, file); err == nil ||
		!strings.Contains(err.Error(), "it is encrypted to another one") {
		t.Errorf("restore with another key: %q, %v", out, err)
	}
	out := harness.Run(t, skep, "-H", host(m[2]), "backup", "restore", "-i", identity, "--advertise-addr", s.Node(t, m[2]).Addr, file)
	if !strings.Contains(out, "its only manager") {
		t.Errorf("skep backup restore: %s", out)
	}
	if out, err := harness.Try(t, 20*time.Second, skep, "-H", host(m[2]), "backup", "restore", "-i", identity, file); err == nil ||
		!strings.Contains(err.Error(), "already part of a swarm") {
		t.Errorf("restore on a member: %q, %v", out, err)
	}
	wantSealed(t, s, m[2], true)
	if got := s.Docker(t, m[2], "swarm", "unlock-key", "-q"); got != key {
		t.Errorf("the unlock key of the restored swarm is %q", got)
	}
	s.WantReady(t, m[2], w)
	s.WantRunning(t, m[2], "web", 2, 40*time.Second)
	s.WantRefused(t, m[2], "no such service: later", "service", "inspect", "later")
	// The secret's value was restored.
	s.Docker(t, m[2], "service", "update", "--secret-add", "password", "--detach", "web")
	harness.Eventually(t, 40*time.Second, "a task has the secret", func() error {
		for id := range strings.FieldsSeq(s.Docker(t, w, "ps", "-q", "--filter", "label=com.docker.swarm.service.name=web")) {
			if out, err := s.TryDocker(t, 10*time.Second, w, "exec", id, "cat", "/run/secrets/password"); err == nil && out == "canary-secret" {
				return nil
			}
		}
		return errors.New("none yet")
	})
	// It survives a restart like any other.
	s.Dev(t, "kill", m[2])
	s.Dev(t, "start", m[2])
	wantState(t, s, m[2], "locked")
	if err := unlock(t, s, m[2], key); err != nil {
		t.Fatal(err)
	}
	wantState(t, s, m[2], "active")
	s.Docker(t, m[0], "swarm", "join", "--token", s.Docker(t, m[2], "swarm", "join-token", "-q", "manager"), s.Node(t, m[2]).Addr+":2377")
	s.WantManagers(t, 2, []string{m[0], m[2]})
}
