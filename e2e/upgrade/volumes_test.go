package upgrade

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// level4Commit is the last version without volume records.
const level4Commit = "99d0833"

// TestUpgradeVolumes upgrades a swarm whose state, volumes and backup a version of level 4 wrote. Its database keeps
// running and gets a volume record, which outlives the service. The old backup gets one when it is restored.
func TestUpgradeVolumes(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level4Commit)
	u := newUpgrade(t, old, 2, 0)
	u.LoadImages(t)
	skep := func(program string, args ...string) string {
		t.Helper()
		return harness.Run(t, program, append([]string{"-H", "unix://" + u.Node(t, "m1").Socket}, args...)...)
	}
	create := func() {
		u.Docker(t, "m1", "service", "create", "-d", "--name", "db", "--label", "skep.stay=true", "--secret", "password",
			"--stop-grace-period", "1s",
			"--mount", "source=data,target=/data", "--entrypoint", "sh", testimage.V1, "-c", "echo start >>/data/starts; exec busybox sleep 1000")
	}
	wantStarts := func(want int) {
		t.Helper()
		harness.Eventually(t, time.Minute, "the database runs on its data", func() error {
			out, err := harness.Try(t, 20*time.Second, u.now, "-H", "unix://"+u.Node(t, "m1").Socket, "exec", "db", "busybox", "cat", "/data/starts")
			if err != nil || strings.Count(out, "start") != want {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
	u.Pipe(t, "m1", "a secret", "secret", "create", "password", "-")
	u.Docker(t, "m1", "node", "update", "--availability", "pause", "m1")
	create()
	u.WantRunning(t, "m1", "db", 1, time.Minute)
	u.Docker(t, "m1", "node", "update", "--availability", "active", "m1")
	u.Docker(t, "m1", "service", "update", "-d", "--label-add", "revision=2", "db")
	key, backup := filepath.Join(t.TempDir(), "key"), filepath.Join(t.TempDir(), "backup")
	var recipient string
	for word := range strings.FieldsSeq(harness.Run(t, old, "backup", "keygen", "-o", key)) {
		if strings.HasPrefix(word, "age1") && len(word) > len(recipient) {
			recipient = word
		}
	}
	skep(old, "backup", "create", "-r", recipient, "-o", backup)

	for _, n := range []string{"m2", "m1"} {
		u.stopFor(n, u.now)()
		u.Refresh(t)
		u.WantReady(t, n, "m1")
		u.WantReady(t, n, "m2")
	}
	u.WantCopies(t, "data", "m2: home, protected: db.1")
	wantStarts(1)
	if out := skep(u.now, "history", "db"); !strings.Contains(out, "revision") {
		t.Errorf("the history that the old version wrote:\n%s", out)
	}
	u.Docker(t, "m1", "service", "create", "-d", "--name", "filler", "--constraint", "node.hostname==m2", testimage.V1, "pause")
	u.Docker(t, "m1", "service", "rm", "db")
	create()
	wantStarts(2)

	for _, n := range []string{"m1", "m2"} {
		u.Docker(t, n, "swarm", "leave", "--force")
	}
	address := u.Node(t, "m1").Addr
	if out := skep(u.now, "backup", "restore", "-i", key, "--advertise-addr", address, backup); !strings.Contains(out,
		"db.1 waits until host m2") {
		t.Errorf("the restore of the old backup printed:\n%s", out)
	}
	u.Docker(t, "m2", "swarm", "join", "--token", u.Docker(t, "m1", "swarm", "join-token", "-q", "worker"), address+":2377")
	wantStarts(3)
}
