package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

// everyKindOfFile fills the current directory. Sockets are missing, because restic does not store them.
const everyKindOfFile = `
mkdir -p a/b empty sticky; echo one >a/b/file; ln a/b/file hard; ln -s a/b/file link; ln -s /nowhere dangling; : >none
head -c 3000000 /dev/urandom >large; truncate -s 5M sparse; echo end >>sparse; mkfifo fifo; mknod null c 1 3; mknod loop b 7 0
echo odd >"$(printf 'new\nline [*] é')"; chown -h 70:71 . a a/b/file link; chmod 4750 large; chmod 1777 sticky; chmod 0 none; chmod 750 .
touch -h -d '2001-02-03 04:05:06.789' large a link
`

// TestVolumeBackups backs a volume up to a directory, tests the backup, restores it, and reverts that.
func TestVolumeBackups(t *testing.T) {
	t.Parallel()
	needPrograms(t, "rsync")
	s := newBackupSwarm(t, 1, 1)
	s.createStaying(t, "shop_db", "w1", "skep.backup.test=test -p /data/fifo && grep -q one /backup/shop_db_data/hard && rm /data/large")
	s.createStaying(t, "blog_db", "m1")
	data, original := s.mountpoint(t, "w1", "shop_db_data"), t.TempDir()
	harness.Run(t, "sh", "-ec", `cd "$1"`+everyKindOfFile, "sh", data)
	if err := unix.Setxattr(filepath.Join(data, "hard"), "user.note", []byte("kept"), 0); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "rsync", "-aHAXS", "--modify-window=-1", "--numeric-ids", data+"/", original)
	wantOriginal := func(dir string) {
		t.Helper()
		if diff := harness.Run(t, "rsync", "-aHAXnci", "--delete", "--numeric-ids", "--modify-window=-1", original+"/", dir); diff != "" {
			t.Errorf("%s differs from the original:\n%s", dir, diff)
		}
	}

	task := s.WantRunning(t, "m1", "shop_db", 1, time.Minute)[0].ID
	s.refused(t, "volume test shop_db", "has no backup to test yet")
	s.must(t, "volume backup shop_db_data", "the backup of shop_db.1 succeeded")
	s.must(t, "volume test shop_db", "the restore test of shop_db.1 succeeded")
	if list := s.backups(t, "shop_db"); len(list) != 1 || !list[0].GetTested() || list[0].GetMode() != "pause" {
		t.Errorf("the backups are %v", list)
	}
	if now := s.WantRunning(t, "m1", "shop_db", 1, time.Minute)[0].ID; now != task {
		t.Error("the backup has replaced the task")
	}
	s.must(t, "run --no-entrypoint shop_db -- cat /data/hard", "one")
	wantOriginal(data)

	s.ExecInTask(t, "m1", "shop_db", "sh", "-c", "rm -r /data/a; echo later >/data/later")
	s.must(t, "volume restore shop_db_data", "`skep volume revert shop_db.1` goes back")
	wantOriginal(data)
	s.must(t, "volume revert shop_db_data", "done")
	if got := s.ExecInTask(t, "m1", "shop_db", "cat", "/data/later"); got != "later" {
		t.Errorf("after the revert, the task reads %q", got)
	}

	testBackupsOfTeams(t, s)
	wantOriginal(s.mountpoint(t, "w1", "shop_copy"))
	s.WantProblem(t, "m1", time.Minute)

	s.Docker(t, "m1", "service", "update", "--quiet", "--mount-add", "src=shop_added,dst=/added", "shop_db")
	harness.Eventually(t, time.Minute, "a volume that is newer than the backup is refused", func() error {
		out, _ := s.Skep(t, "m1", "volume", "restore", "shop_added", "--as", "shop_other")
		return harness.Contains(out, "does not have volume shop_added")
	})

	marker := filepath.Join(s.location, "skep-target")
	if err := os.Rename(marker, marker+".away"); err != nil {
		t.Fatal(err)
	}
	s.refused(t, "volume backup blog_db", "is not mounted at "+s.location)
	s.WantProblem(t, "m1", time.Minute, "the last backup of blog_db.1 failed", "is not mounted")
	s.refused(t, "volume test shop_db", "is not mounted")
	if err := os.Rename(marker+".away", marker); err != nil {
		t.Fatal(err)
	}
	if list := s.backups(t, "shop_db"); list[len(list)-1].GetTested() {
		t.Error("a backup whose last test has failed is listed as tested")
	}
	s.wantNoLeak(t, "shop_db")
}

// testBackupsOfTeams has an operator of the stack shop restore its backup as shop_copy, and reach nothing else.
func testBackupsOfTeams(t *testing.T, s *backupSwarm) {
	t.Helper()
	dir, lan := t.TempDir(), s.NewExternalHost(t)
	s.must(t, "user add anna --role operator --stack shop -o "+filepath.Join(dir, "anna"), "")
	harness.Run(t, "docker", "--config", dir, "context", "import", "anna", filepath.Join(dir, "anna"))
	for _, step := range []struct {
		command, want string
		refused       bool
	}{
		{"volume backups shop_db_data", "pause", false},
		{"volume restore shop_db --as shop_copy", "", false},
		{"volume restore shop_db --as shop_db_data", "choose another name", true},
		{"volume target ls", "nas", false},
		{"volume ls", "shop_db_data", false},
		{"volume restore shop_db --as blog_copy", "blog_copy", true},
		{"volume backups blog_db", "scope of user anna", true},
		{"volume restore blog_db --as shop_stolen", "scope of user anna", true},
		{"volume dump blog_db", "scope of user anna", true},
		{"volume backup blog_db", "no replica", true},
		{"volume target add own " + dir + " --key " + s.key, "admin", true},
		{"volume target rm nas", "admin", true},
	} {
		out, err := harness.Try(t, time.Minute, "nsenter", append([]string{
			"--net=" + lan.NetNS, "env", "DOCKER_CONFIG=" + dir, "DOCKER_CONTEXT=anna", harness.SkepBinary(t),
		}, strings.Fields(step.command)...)...)
		if (err != nil) != step.refused || !strings.Contains(out, step.want) || strings.Contains(out, s.location) ||
			!step.refused && strings.Contains(out, "blog") {
			t.Errorf("anna: skep %s: %v, want %q:\n%s", step.command, err, step.want, out)
		}
	}
}
