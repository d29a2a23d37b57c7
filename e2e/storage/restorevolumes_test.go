package storage

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestRestoreSharedVolumes loses the node of three services that share some volumes, and that each have their own backups.
func TestRestoreSharedVolumes(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newBackupSwarm(t, 1, 1)
	s.Docker(t, "m1", "node", "update", "--availability", "pause", "m1")
	p := s.NewProject(t, "maps", strings.ReplaceAll(`
services:
  redis: {image: IMAGE, command: [serve], volumes: ["shared:/shared"], deploy: {labels: {LABEL}}}
  db: {image: IMAGE, command: [serve], volumes: ["db:/db", "shared:/shared"], deploy: {labels: {LABEL}}}
  app: {image: IMAGE, command: [serve], volumes: ["files:/files", "db:/db", "tmp:/cache"], deploy: {labels: {LABEL, skep.backup.exclude: /cache}}}
volumes: {shared: , db: , files: , tmp: }
`, "LABEL", `skep.backup: "`+yearly+`"`))
	p.Must(t, "", harness.DeployAndWait)
	s.ExecInTask(t, "m1", "maps_db", "sh", "-c", "echo row >/db/file; echo key >/shared/file")
	s.ExecInTask(t, "m1", "maps_app", "sh", "-c", "echo track >/files/file")
	for _, service := range []string{"redis", "db", "app"} {
		s.must(t, "volume backup maps_"+service, "succeeded")
	}
	s.Docker(t, "m1", "node", "update", "--availability", "active", "m1")
	s.Dev(t, "kill", "w1", "--containers")
	s.Docker(t, "m1", "node", "rm", "--force", "w1")
	s.WantProblem(t, "m1", time.Minute, "skep volume restore maps_")
	s.must(t, "volume restore maps_redis", "volume maps_tmp is excluded from backups, and starts empty")
	p.WantFiles(t, "redis", "key\n", "/shared/file")
	p.WantFiles(t, "db", "row\nkey\n", "/db/file", "/shared/file")
	p.WantFiles(t, "app", "row\ntrack\n", "/db/file", "/files/file")
}

// TestRestoreLargeVolume restores and tests a volume on a disk without room for a second copy.
func TestRestoreLargeVolume(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	needPrograms(t, "rsync")
	s := newBackupSwarm(t, 1, 1)
	root, _ := s.UseSmallDisk(t, "w1")
	s.WantReady(t, "m1", "w1")
	s.CreateService(t, "m1", "shop_db", []string{
		"--mount", "source=shop_data,target=/data", "--constraint", "node.hostname==w1", "--label", "skep.backup=" + yearly,
	})
	data := s.mountpoint(t, "w1", "shop_data")
	harness.Run(t, "sh", "-ec", `cd "$1"; yes film | head -c 50000000 >film`+everyKindOfFile, "sh", data)
	wantOriginal := snapshotOf(t, data)
	s.must(t, "volume backup shop_data", "succeeded")
	s.must(t, "volume test shop_data", "succeeded")
	filler := filepath.Join(root, "filler")
	harness.Run(t, "sh", "-ec", `fallocate -l $(($(df -B1 --output=avail "$1" | tail -n 1) - 45000000)) "$2"`, "sh", root, filler)
	s.must(t, "volume test shop_data", "has only read and verified the backup")
	harness.Run(t, "rm", filler)

	harness.Run(t, "sh", "-ec", `cd "$1"; rm -r a; echo later >later`, "sh", data)
	s.refused(t, "volume restore shop_data", "With --replace")
	s.refused(t, "volume restore shop_data --as shop_copy", "`skep disk prune w1`, or choose another node, or restore only some files")
	s.must(t, "volume restore shop_data --replace --yes --detach", "there is no revert")
	awaitFile(t, data+"/later", false)
	advice := advisedCommand(t, s.must(t, "volume cancel shop_data", "it had begun to write"), "volume restore")
	s.wantHeld(t, "shop_db")
	if out := s.must(t, advice+" --yes", "done"); strings.Contains(out, "skep volume revert") {
		t.Errorf("a revert to the partial data is offered:\n%s", out)
	}
	wantOriginal(data)
	s.WantRunning(t, "m1", "shop_db", 1, time.Minute)
	s.refused(t, "volume revert shop_data", "has no earlier copy")

	s.must(t, "volume restore shop_data --replace --yes --detach", "there is no revert")
	awaitFile(t, data+"/film", false)
	s.must(t, advisedCommand(t, s.must(t, "volume cancel shop_data", ""), "volume release"), "is released")
	s.WantRunning(t, "m1", "shop_db", 1, time.Minute)
}
