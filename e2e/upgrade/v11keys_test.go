package upgrade

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldKeys are a user whom an admin has added with 1.1.0, and the backups that the upgrade leaves on the managers.
type oldKeys struct{ u *upgrade }

func newOldKeys(t *testing.T, u *upgrade) *oldKeys {
	t.Helper()
	dir, m1 := t.TempDir(), u.Node(t, "m1")
	file := filepath.Join(dir, "leaver.dockercontext")
	harness.Run(t, u.old, "-H", "unix://"+m1.Socket, "user", "add", "leaver", "--role", "admin", "-o", file)
	harness.Eventually(t, 30*time.Second, "the admin adds a user", func() error {
		_, err := harness.Try(t, time.Minute, "nsenter", "--net="+harness.NetNS(m1.PID), "env", "NO_PROXY=*", "DOCKER_CONFIG="+dir, u.old, "-H", file,
			"user", "add", "laptop", "-o", filepath.Join(dir, "laptop.dockercontext"))
		return err
	})
	return &oldKeys{u}
}

func (k *oldKeys) mixed(t *testing.T) {
	t.Helper()
	out := harness.Run(t, "sh", "-c", harness.SkepBinary(t)+" -H unix://"+k.u.Node(t, "m1").Socket+" user rm leaver 2>&1")
	if !strings.Contains(out, "`skep user rm laptop`") {
		t.Errorf("the user's users are not named:\n%s", out)
	}
	k.u.wantSkep("m1", "user rm laptop")
}

func (k *oldKeys) upgraded(t *testing.T) {
	t.Helper()
	out, err := k.u.Skep(t, "m1", "nodes", "demote", "m2", "--yes")
	command := regexp.MustCompile("`sudo (rm .*/backup.key .*/upgrade-.*backup)`").FindStringSubmatch(out)
	if err != nil || command == nil {
		t.Fatalf("the demotion names no backup: %v\n%s", err, out)
	}
	k.u.WantWorker(t, "m2")
	wantNote := func(want bool) {
		t.Helper()
		harness.Eventually(t, 30*time.Second, "the note about the backups", func() error {
			if out, err := k.u.Skep(t, "m1", "status"); strings.Contains(out, command[0]) != want {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
	wantNote(true)
	harness.Run(t, "sh", "-c", command[1])
	wantNote(false)
	k.u.wantSkep("m1", "nodes promote m2")
	k.u.WantManagers(t, 3, []string{"m1", "m2", "m3"})
}
