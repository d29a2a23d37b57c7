package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

// coverAll gives the target --all, and backs everything up.
func (s *backupSwarm) coverAll(t *testing.T) {
	t.Helper()
	s.must(t, "volume target add nas "+s.location+" --key "+s.key+" --all", "")
	s.must(t, "backup now --all", "")
}

// snapshotOf copies a directory, and returns a function that compares another with that copy.
func snapshotOf(t *testing.T, dir string, more ...string) func(dir string) {
	t.Helper()
	original := t.TempDir()
	harness.Run(t, "rsync", "-aHAXS", "--modify-window=-1", "--numeric-ids", dir+"/", original)
	return func(dir string) {
		t.Helper()
		args := append([]string{"-aHAXnci", "--delete", "--numeric-ids", "--modify-window=-1", original + "/", dir}, more...)
		if diff := harness.Run(t, "rsync", args...); diff != "" {
			t.Errorf("%s differs from the original:\n%s", dir, diff)
		}
	}
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("%s has %q, want %q: %v", path, got, want, err)
	}
}

// awaitFile returns as soon as a file exists, or with exists unset as soon as it does not.
func awaitFile(t *testing.T, path string, exists bool) {
	t.Helper()
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(2 * time.Millisecond) {
		if _, err := os.Lstat(path); (err == nil) == exists {
			return
		}
	}
	t.Fatalf("%s has not appeared or vanished", path)
}

// advisedCommand returns the first command in a text that begins with some words.
func advisedCommand(t *testing.T, text, words string) string {
	t.Helper()
	match := regexp.MustCompile("`skep (" + words + "[^`]*)`").FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("no command %q in:\n%s", words, text)
	}
	return match[1]
}

// wantHeld checks that the tasks of some services wait for a restore.
func (s *backupSwarm) wantHeld(t *testing.T, services ...string) {
	t.Helper()
	for _, service := range services {
		harness.Eventually(t, time.Minute, service+" is held", func() error {
			return harness.Contains(s.Docker(t, s.m, "service", "ps", "--no-trunc", "--filter", "desired-state=running", service), "which is incomplete")
		})
		if running, err := s.Running(t, s.m, service); err != nil || len(running) > 0 {
			t.Fatalf("%s runs on partial data: %v, %v", service, running, err)
		}
	}
}

// TestRestoreDirectories restores a directory with a nested one and another file system in it, and a mounted file.
func TestRestoreDirectories(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	needPrograms(t, "rsync")
	s, host := newBackupSwarm(t, 1, 0), filepath.Join(t.TempDir(), "shop")
	photos, conf := filepath.Join(host, "photos"), filepath.Join(host, "etc/app.conf")
	harness.Run(t, "sh", "-ec", `mkdir -p "$1/etc" "$1/photos"; cd "$1"; echo setting >etc/app.conf; chmod 604 etc/app.conf
cd photos; mkdir -p tmp/cache disk`+everyKindOfFile, "sh", host)
	for _, file := range []string{photos, photos + "/hard"} {
		if err := unix.Setxattr(file, "user.note", []byte("kept"), 0); err != nil {
			t.Fatal(err)
		}
	}
	p := s.NewProject(t, "shop", strings.NewReplacer("PHOTOS", photos, "CONF", conf).Replace(`
services:
  app:
    image: IMAGE
    command: [serve]
    volumes: ["db:/db", "PHOTOS:/photos", "PHOTOS/tmp/cache:/cache", "CONF:/app.conf:ro"]
    deploy: {labels: {skep.backup.exclude: /cache}}
  reader: {image: IMAGE, command: [serve], volumes: ["PHOTOS:/photos:ro"], deploy: {mode: global}}
volumes: {db: }
`))
	p.Must(t, "", harness.DeployAndWait)
	s.ExecInTask(t, "m1", "shop_app", "sh", "-c", "echo row >/db/table")
	s.coverAll(t)
	wantOriginal := snapshotOf(t, photos, "--exclude=/tmp/cache", "--exclude=/disk")

	s.must(t, "volume restore "+photos+" --path a/b --as shop_some", "it gets only a/b")
	if got := harness.Run(t, "find", s.mountpoint(t, "m1", "shop_some"), "-mindepth", "1", "-printf", "%P "); got != "a a/b a/b/file " {
		t.Errorf("--path has restored %q", got)
	}
	local := t.TempDir()
	s.must(t, "cp shop_some:/a/b "+local, "")
	wantFile(t, local+"/b/file", "one\n")
	s.refused(t, "volume restore "+photos+" --path photos/a --as shop_none", "has no \"photos/a\"")
	s.must(t, "volume restore "+conf+" --as shop_conf", "done")
	wantFile(t, s.mountpoint(t, "m1", "shop_conf")+"/app.conf", "setting\n")

	// A --replace that is canceled holds all users, also across a restart, until the advised command has completed it.
	harness.Run(t, "sh", "-ec", `cd "$1"; rm -r a; echo later >later; echo cached >tmp/cache/file`, "sh", photos)
	s.refused(t, "volume restore shop_app", "add --replace")
	s.refused(t, "volume restore "+photos+" --replace", "nothing was changed")
	s.must(t, "volume restore "+photos+" --replace --yes --detach", "free); its current files")
	awaitFile(t, photos+"/later", false)
	advice := advisedCommand(t, s.must(t, "volume cancel "+photos, "it had begun to write"), "volume restore")
	s.Dev(t, "kill", "m1")
	s.Dev(t, "start", "m1")
	s.Refresh(t)
	s.WantReady(t, "m1", "m1")
	s.wantHeld(t, "shop_app", "shop_reader")
	s.refused(t, "backup now --all", "which is incomplete")
	onDisk := func(script string) {
		harness.Run(t, "nsenter", fmt.Sprintf("--mount=/proc/%d/ns/mnt", s.Node(t, "m1").PID), "sh", "-ec", script, "sh", photos+"/disk")
	}
	t.Cleanup(func() { _ = unix.Unmount(photos+"/disk", unix.MNT_DETACH) })
	onDisk(`mkdir -p "$1"; mount -t tmpfs disk "$1"; echo other >"$1/file"`)
	s.must(t, advice+" --yes", "an earlier restore has begun there")
	wantOriginal(photos)
	wantFile(t, photos+"/tmp/cache/file", "cached\n")
	onDisk(`grep -q other "$1/file"; umount -l "$1"`)
	s.WantRunning(t, "m1", "shop_reader", 1, time.Minute)

	// All is lost, with the parents. The restore continues after a crash.
	harness.Run(t, "rm", "-r", host, s.mountpoint(t, "m1", "shop_db")+"/table")
	s.must(t, "volume restore shop_app --detach", "it is missing or empty")
	awaitFile(t, photos+"/.skep-restore", true)
	s.Dev(t, "kill", "m1")
	s.Dev(t, "start", "m1")
	s.Refresh(t)
	awaitFile(t, photos+"/.skep-restore", false)
	wantOriginal(photos)
	harness.Run(t, "mkdir", "-p", photos+"/tmp/cache")
	p.WantFiles(t, "app", "row\nsetting\n", "/db/table", "/app.conf")
	if got := harness.Run(t, "find", host+"/etc", "-mindepth", "1", "-printf", "%P %m"); got != "app.conf 604" {
		t.Errorf("beside the file, there is %q", got)
	}
}

// TestRestoreOfTeam has an operator of one stack back up and restore a directory, as its grants change.
func TestRestoreOfTeam(t *testing.T) {
	t.Parallel()
	s, dir, outside, config := newBackupSwarm(t, 1, 0), t.TempDir(), t.TempDir(), t.TempDir()
	harness.Run(t, "sh", "-ec", `mkdir "$1/sub"; echo one >"$1/file"; echo two >"$1/sub/file"; echo private >"$2/file"`, "sh", dir, outside)
	s.NewProject(t, "shop", strings.ReplaceAll(`
services:
  app: {image: IMAGE, command: [serve], volumes: ["DIR:/data"]}
  sub: {image: IMAGE, command: [serve], volumes: ["DIR/sub:/data"]}
`, "DIR", dir)).Must(t, "", harness.DeployAndWait)
	s.coverAll(t)

	// Not even an admin's restore follows a link that a task could have made.
	harness.Run(t, "sh", "-ec", `rm -r "$1/sub"; ln -s "$2" "$1/sub"`, "sh", dir, outside)
	s.refused(t, "volume restore "+dir+"/sub --replace --yes", "leads through a symbolic link")
	s.must(t, "rm --service shop_sub", "")

	lan := s.NewExternalHost(t)
	s.must(t, "user add anna --role operator --stack shop -o "+config+"/anna", "")
	harness.Run(t, "docker", "--config", config, "context", "import", "anna", config+"/anna")
	anna := func(command, want string, refused bool) string {
		t.Helper()
		out, err := harness.Try(t, time.Minute, "nsenter", append([]string{
			"--net=" + lan.NetNS, "env", "DOCKER_CONFIG=" + config, "DOCKER_CONTEXT=anna", harness.SkepBinary(t),
		}, strings.Fields(command)...)...)
		if (err != nil) != refused || !strings.Contains(out, want) {
			t.Fatalf("anna: skep %s: %v, want %q:\n%s", command, err, want, out)
		}
		return out
	}
	replace := "volume restore " + dir + " --replace --yes"
	anna("volume backup shop_app", "has no grant to read", true)
	anna("volume restore "+dir+" --as shop_copy", "has no grant to read", true)
	s.must(t, "allow mount "+dir+":ro --stack shop", "")
	anna("volume restore "+dir+" --as shop_copy", "done", false)
	s.must(t, advisedCommand(t, anna(replace, "has no grant to write to", true), "allow"), "")
	harness.Run(t, "rm", dir+"/file")
	anna(replace, "done", false)
	wantFile(t, dir+"/file", "one\n")

	s.CreateService(t, "m1", "blog_thumbs", []string{"--mount", "type=bind,readonly,src=" + dir + ",dst=/data"})
	anna(replace, "a service outside your scope mounts", true)
	wantFile(t, outside+"/file", "private\n")
}
