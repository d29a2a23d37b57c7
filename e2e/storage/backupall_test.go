package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/backup/backups"
)

// TestBackupAll covers a stack without labels, and reads the result with restic alone.
func TestBackupAll(t *testing.T) {
	t.Parallel()
	needPrograms(t, "rsync")
	s, host, outside := newBackupSwarm(t, 1, 0), t.TempDir(), t.TempDir()
	photos, conf := filepath.Join(host, "photos, [new]"), filepath.Join(host, "app.conf")
	harness.Run(t, "sh", "-ec", `echo setting >"$2"; echo private >"$3/file"; mkdir "$1"; cd "$1"; mkdir cache; echo x >cache/x
ln -s "$3" escape`+everyKindOfFile, "sh", photos, conf, outside)
	p := s.NewProject(t, "shop", strings.NewReplacer("PHOTOS", photos, "CONF", conf).Replace(`
services:
  app:
    image: IMAGE
    command: [serve]
    volumes: ["db:/db", "PHOTOS:/photos", "PHOTOS/cache:/cache", "CONF:/app.conf:ro"]
    deploy: {labels: {skep.backup.exclude: /cache}}
  linked: {image: IMAGE, command: [serve], volumes: ["PHOTOS/escape:/data:ro"]}
volumes: {db: }
`))
	p.Must(t, "", harness.DeployAndWait)
	task := p.TaskID(t, "app")
	s.ExecInTask(t, "m1", "shop_app", "sh", "-c", "echo row >/db/table")
	s.must(t, "status", "`skep backup dismiss`. Also, the swarm notifies no one")
	s.must(t, "notify dismiss", "dismissed")
	if out := s.must(t, "status", "are not backed up"); strings.Contains(out, "notifies no one") {
		t.Errorf("the note was not dismissed:\n%s", out)
	}
	s.refused(t, "backup now --all", "no target has --all")
	s.must(t, "backup dismiss", "volume shop_db of service shop_app stays without a backup")
	if out := s.must(t, "status", ""); strings.Contains(out, "not backed up") {
		t.Errorf("the note was not dismissed:\n%s", out)
	}

	s.must(t, "volume target add nas "+s.location+" --key "+s.key+" --all", "a link that a task may have made")
	s.must(t, "volume target add nas "+s.location+" --key "+s.key, "covered") // it keeps --all
	s.refused(t, "volume target add other "+t.TempDir()+" --key "+s.key+" --all", "only one can")
	s.must(t, "backup now", "shop_db, "+photos+", "+conf) // the link has been dismissed
	if out := s.must(t, "backup now --state-only", "on target nas"); strings.Contains(out, "shop_db") {
		t.Errorf("the data was stored too:\n%s", out)
	}
	s.must(t, "volume test "+conf, "succeeded")
	if now := p.TaskID(t, "app"); now != task {
		t.Errorf("task %s was replaced by %s", task, now)
	}

	restored, password := t.TempDir(), strings.TrimSpace(s.must(t, "volume key shop_app --all --key "+s.key, ""))
	restic := func(args ...string) string {
		return harness.Run(t, "env", append([]string{
			"RESTIC_PASSWORD=" + password, "restic", "--no-cache", "--no-lock", "-r",
			s.location + "/all/shop_app.1",
		}, args...)...)
	}
	restic("restore", "latest", "--tag", "skep", "--target", restored)
	stored := func(place string) string { return filepath.Join(restored, backups.EntryOf(place), "_data") }
	if diff := harness.Run(t, "rsync", "-aHAXnci", "--delete", "--numeric-ids", "--exclude=/cache", photos+"/", stored(photos)); diff != "" {
		t.Errorf("the directory differs from the original:\n%s", diff)
	}
	for file, want := range map[string]string{stored("shop_db") + "/table": "row\n", stored(conf): "setting\n", stored(photos) + "/cache/x": ""} {
		if got, _ := os.ReadFile(file); string(got) != want {
			t.Errorf("%s has %q, want %q", file, got, want)
		}
	}
	if _, err := os.Stat(stored(photos + "/escape")); err == nil {
		t.Error("a link has led a backup out of its directory")
	}

	s.refused(t, "backup rm shop_app --yes", "service shop_app exists")
	p.Must(t, "", "rm shop")
	s.must(t, "backup rm shop_app --yes", "deleted the backups of shop_app")
	if list := restic("snapshots", "--json"); strings.Contains(list, "short_id") {
		t.Errorf("the backups were not deleted: %s", list)
	}
}
