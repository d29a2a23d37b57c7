package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// level4Commit is the last version without volume records.
const level4Commit = "99d0833"

// TestUpgradeVolumes upgrades a swarm whose state, volumes and backup a version of level 4 wrote. Its database keeps
// running and gets a volume record, which outlives the service. The old backup gets one when it is restored.
func TestUpgradeVolumes(t *testing.T) {
	if os.Getenv("SKEP_FULL") == "" {
		t.Skip("builds an old version: set SKEP_FULL=1, as make full does")
	}
	old := programAt(t, level4Commit)
	u := &upgrade{swarm: newSwarmOf(t, old, 2, 0), t: t, old: old, now: skepBinary(t), away: map[string][]away{}, moved: map[string][]move{}, slow: map[string]bool{}}
	u.clients = newSoakClients("", nil, 0) // which send no requests
	u.loadImages(t)
	skep := func(program string, args ...string) string {
		t.Helper()
		return run(t, program, append([]string{"-H", "unix://" + u.node(t, "m1").Socket}, args...)...)
	}
	create := func() {
		u.docker(t, "m1", "service", "create", "-d", "--name", "db", "--label", "skep.stay=true", "--secret", "password", "--stop-grace-period", "1s",
			"--mount", "source=data,target=/data", "--entrypoint", "sh", testimage.V1, "-c", "echo start >>/data/starts; exec busybox sleep 1000")
	}
	wantStarts := func(want int) {
		t.Helper()
		eventually(t, time.Minute, "the database runs on its data", func() string {
			out, err := try(t, 20*time.Second, u.now, "-H", "unix://"+u.node(t, "m1").Socket, "exec", "db", "busybox", "cat", "/data/starts")
			if err != nil || strings.Count(out, "start") != want {
				return out + errText(err) + " "
			}
			return ""
		})
	}
	u.pipe(t, "m1", "a secret", "secret", "create", "password", "-")
	u.docker(t, "m1", "node", "update", "--availability", "pause", "m1")
	create()
	u.wantRunning(t, "m1", "db", 1, time.Minute)
	u.docker(t, "m1", "node", "update", "--availability", "active", "m1")
	u.docker(t, "m1", "service", "update", "-d", "--label-add", "revision=2", "db")
	key, backup := filepath.Join(t.TempDir(), "key"), filepath.Join(t.TempDir(), "backup")
	var recipient string
	for word := range strings.FieldsSeq(run(t, old, "backup", "keygen", "-o", key)) {
		if strings.HasPrefix(word, "age1") && len(word) > len(recipient) {
			recipient = word
		}
	}
	skep(old, "backup", "create", "-r", recipient, "-o", backup)

	for _, n := range []string{"m2", "m1"} {
		u.stopFor(n, u.now)()
		u.refresh(t)
		u.wantReady(t, n, "m1")
		u.wantReady(t, n, "m2")
	}
	eventually(t, time.Minute, "the volume has a record", func() string {
		out, err := try(t, 20*time.Second, u.now, "-H", "unix://"+u.node(t, "m1").Socket, "volume", "ls")
		return errText(err) + missing(strings.Join(strings.Fields(out), " "), "db.1 data m2 current")
	})
	wantStarts(1)
	if out := skep(u.now, "history", "db"); !strings.Contains(out, "revision") {
		t.Errorf("the history that the old version wrote:\n%s", out)
	}
	u.docker(t, "m1", "service", "create", "-d", "--name", "filler", "--constraint", "node.hostname==m2", testimage.V1, "pause")
	u.docker(t, "m1", "service", "rm", "db")
	create()
	wantStarts(2)

	for _, n := range []string{"m1", "m2"} {
		u.docker(t, n, "swarm", "leave", "--force")
	}
	address := u.node(t, "m1").Addr
	if out := skep(u.now, "backup", "restore", "-i", key, "--advertise-addr", address, backup); !strings.Contains(out, "db.1 waits until host m2") {
		t.Errorf("the restore of the old backup printed:\n%s", out)
	}
	u.docker(t, "m2", "swarm", "join", "--token", u.docker(t, "m1", "swarm", "join-token", "-q", "worker"), address+":2377")
	wantStarts(3)
}
