package storage

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// yearly is a schedule that is not due during a test.
var yearly = fmt.Sprintf("0 3 1 %d *", (time.Now().Month()+5)%12+1)

// backupSwarm is a swarm with one backup target, which is managed through the node m.
type backupSwarm struct {
	*harness.Swarm

	m        string
	location string
	key      string // the file with the recovery key
}

func needPrograms(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip("needs " + name)
		}
	}
}

// newBackupSwarm returns a swarm with the test images, whose target nas is a directory.
func newBackupSwarm(t *testing.T, managers, workers int) *backupSwarm {
	t.Helper()
	needPrograms(t, "restic")
	location, key := t.TempDir(), filepath.Join(t.TempDir(), "recovery.key")
	s := &backupSwarm{harness.NewSwarm(t, managers, workers), "m1", location, key}
	s.LoadImages(t)
	if out := s.must(t, "volume target add nas "+s.location+" -o "+s.key, "added backup target nas"); strings.Contains(out, "warning") {
		t.Error(out)
	}
	return s
}

// try runs a skep command, and returns all that it printed.
func (s *backupSwarm) try(t *testing.T, command string) (string, error) {
	t.Helper()
	return harness.Try(t, 5*time.Minute, "sh",
		append([]string{"-c", `exec "$@" 2>&1`, "sh", harness.SkepBinary(t), "-H", "unix://" + s.Node(t, s.m).Socket}, strings.Fields(command)...)...)
}

func (s *backupSwarm) must(t *testing.T, command, want string) string {
	t.Helper()
	out, err := s.try(t, command)
	if err != nil || !strings.Contains(out, want) {
		t.Fatalf("skep %s: %v, want %q:\n%s", command, err, want, out)
	}
	return out
}

func (s *backupSwarm) refused(t *testing.T, command, want string) {
	t.Helper()
	if out, err := s.try(t, command); err == nil || !strings.Contains(out, want) {
		t.Fatalf("skep %s: %v, want it to fail with %q:\n%s", command, err, want, out)
	}
}

// backups lists the backups of a volume or a service.
func (s *backupSwarm) backups(t *testing.T, name string) []*skepv1.VolumeBackup {
	t.Helper()
	list := new(skepv1.ListVolumeBackupsResponse)
	if err := protojson.Unmarshal([]byte(s.must(t, "--json volume backups "+name, "")), list); err != nil {
		t.Fatal(err)
	}
	return list.GetBackups()
}

// createStaying creates a service with backups on a node. Its volume, SERVICE_data, is at /data.
func (s *backupSwarm) createStaying(t *testing.T, service, node string, labels ...string) {
	t.Helper()
	flags := []string{"--mount", "source=" + service + "_data,target=/data", "--constraint", "node.hostname==" + node}
	for _, label := range append([]string{"skep.stay=true", "skep.backup=" + yearly}, labels...) {
		flags = append(flags, "--label", label)
	}
	s.CreateService(t, s.m, service, flags)
}

func (s *backupSwarm) mountpoint(t *testing.T, node, volume string) string {
	t.Helper()
	return s.Docker(t, node, "volume", "inspect", "--format", "{{.Mountpoint}}", volume)
}

// wantNoLeak checks that no daemon log, audit log or response has the recovery key, a password or another secret.
func (s *backupSwarm) wantNoLeak(t *testing.T, service string, secrets ...string) {
	t.Helper()
	key, err := os.ReadFile(s.key)
	if err != nil {
		t.Fatal(err)
	}
	places := map[string]string{}
	for _, command := range []string{"audit ls --all --tail 10000", "volume target ls", "volume ls", "status", "explain " + service} {
		places[command] = s.must(t, "--json "+command, "")
	}
	for _, n := range s.Nodes {
		places[n.Name] = s.DaemonLog(t, n.Name)
	}
	for _, secret := range append(secrets, string(key), s.must(t, "volume key "+service+" --key "+s.key, "")) {
		for place, text := range places {
			if strings.Contains(text, strings.TrimSpace(secret)) {
				t.Errorf("%s shows %s", place, secret)
			}
		}
	}
}
