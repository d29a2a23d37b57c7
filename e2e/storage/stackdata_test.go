package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestStackData backs up, moves, restores and reverts a stack by its name. Its data is on two nodes.
func TestStackData(t *testing.T) {
	t.Parallel()
	s, uploads, code := newBackupSwarm(t, 1, 1), t.TempDir(), t.TempDir()
	s.Docker(t, "m1", "node", "update", "--availability", "pause", "w1")
	p := s.NewProject(t, "shop", strings.NewReplacer("UPLOADS", uploads, "CODE", code).Replace(`
services:
  db: {image: IMAGE, command: [serve], volumes: ["rows:/data"]}
  web: {image: IMAGE, command: [serve], volumes: ["UPLOADS:/data", "CODE:/code:ro"]}
volumes: {rows: }
`))
	p.Must(t, "", harness.DeployAndWait)
	write := func(word string) {
		if err := os.WriteFile(filepath.Join(code, "file"), []byte(word), 0o644); err != nil {
			t.Fatal(err)
		}
		for _, service := range []string{"shop_db", "shop_web"} {
			s.ExecInTask(t, "m1", service, "sh", "-c", "echo "+word+" >/data/file")
		}
	}
	write("first")
	s.refused(t, "volume backup shop", "volume shop_rows of service shop_db is not backed up")
	s.must(t, "volume target add nas "+s.location+" --key "+s.key+" --all", "")
	s.must(t, "volume backup shop", "the backup of shop_web.1 succeeded")
	if out := s.must(t, "volume backups shop", "shop_rows"); !strings.Contains(out, uploads) {
		t.Errorf("the directory is not listed:\n%s", out)
	}

	s.Docker(t, "m1", "node", "update", "--availability", "active", "w1")
	s.refused(t, "volume move shop --to w1", "add --skip "+uploads)
	s.must(t, "volume move shop --to w1 --skip shop_web", "done")
	s.must(t, "volume move shop --to w1 --skip shop_web", "no data of stack shop has to be transferred")
	write("later")

	s.refused(t, "volume restore shop --yes", "add --replace")
	s.refused(t, "volume restore shop --replace", "give --yes")
	s.must(t, "volume restore shop --replace --yes", "`skep volume revert shop`")
	p.WantFiles(t, "db", "first\n", "/data/file")
	wantFile(t, filepath.Join(uploads, "file"), "first\n")
	wantFile(t, filepath.Join(code, "file"), "later")

	s.refused(t, "volume revert shop --yes", "add --skip "+uploads)
	s.must(t, "volume revert shop --yes --skip "+uploads, "done")
	p.WantFiles(t, "db", "later\n", "/data/file")

	s.refused(t, "backup rm shop --yes", "exists")
	p.Must(t, "", "rm shop")
	s.must(t, "volume backups shop", "shop_rows")
	s.must(t, "backup rm shop --yes", "deleted the backups of shop_db\ndeleted the backups of shop_web")
}
