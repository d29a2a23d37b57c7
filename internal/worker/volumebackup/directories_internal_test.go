package volumebackup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// plant writes files, each with its name and a suffix as its content.
func plant(t *testing.T, dir, suffix string, files ...string) {
	t.Helper()
	for _, name := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(name+suffix), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

// contents returns the contents of all files below a directory.
func contents(dir string) string {
	var list []string
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if data, err := os.ReadFile(path); err == nil {
			list = append(list, string(data))
		}
		return nil
	})
	return strings.Join(list, " ")
}

func TestLocateRefuses(t *testing.T) {
	dir := t.TempDir()
	plant(t, dir, "", "root/state", "nas/config", "app/file", "private/file")
	for link, target := range map[string]string{"toroot": dir + "/root", "tosystem": "/usr/lib", "app/out": dir + "/private"} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	c := &Call{DataRoot: dir + "/root"}
	for path, want := range map[string]string{
		"/toroot/volumes": "no restore writes there", "": "no restore writes there", "/nas/new": "no restore writes there",
		"/tosystem/new": "no restore writes there", "/app/../private": "no restore writes there",
		"/app/out": "symbolic link", "/app/out/new/dir": "symbolic link",
	} {
		to, err := c.locate(&skepv1.RestoredDirectory{Path: dir + path, Within: dir + "/app"}, []string{dir + "/nas"})
		if err == nil {
			err = to.replace("id", false, func(string) error { return nil })
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", path, err, want)
		}
	}
	if entries, _ := os.ReadDir(dir + "/private"); len(entries) != 1 || contents(dir+"/private") != "private/file" {
		t.Errorf("a link has led to %v", entries)
	}
}

func TestReplaceDirectory(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir, c := t.TempDir(), new(Call)
	plant(t, dir, ":old", "gone", "a/gone", "a/nested/file")
	transfer := &skepv1.VolumeTransfer{Directories: []*skepv1.RestoredDirectory{{Path: dir, Nested: []string{dir + "/a/nested"}}}}
	to, err := c.locate(transfer.GetDirectories()[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	wantState := func(occupied, begun bool) {
		t.Helper()
		if state, err := to.describe(t.Context(), "", time.Now()); err != nil || state.GetOccupied() != occupied || state.GetBegun() != begun {
			t.Fatalf("the state is %v: %v", state, err)
		}
	}
	wantState(true, false)
	failure := errors.New("interrupted")
	unpack := func(result error) func(string) error {
		return func(work string) error {
			plant(t, work+dataOf(dir), ":new", "a/file", "a/nested/file", "top")
			return result
		}
	}
	if err := to.replace("first", false, unpack(failure)); !errors.Is(err, failure) {
		t.Fatal(err)
	}
	wantState(false, true)
	// The second call finds the work done.
	if err := errors.Join(to.replace("second", false, unpack(nil)), to.replace("second", false, unpack(failure))); err != nil {
		t.Fatal(err)
	}
	if err := c.FinishDirectories(transfer, nil); err != nil {
		t.Fatal(err)
	}
	wantState(true, false)
	if got, want := contents(dir), "a/file:new a/nested/file:old top:new"; got != want {
		t.Errorf("the directory has %q, want %q", got, want)
	}
}

// TestFilesThatAppear: a reboot mounted a disk at an empty directory, and the restore that resumed deleted its files.
func TestFilesThatAppear(t *testing.T) {
	dir := t.TempDir()
	to, err := new(Call).locate(&skepv1.RestoredDirectory{Path: dir, State: new(skepv1.DirectoryState)}, nil)
	must(t, err)
	must(t, to.checkUnchanged(t.Context(), new(skepv1.VolumeTransfer), ""))
	plant(t, dir, "", "photo")
	for _, replace := range []bool{false, true} {
		err := to.checkUnchanged(t.Context(), &skepv1.VolumeTransfer{Replace: replace}, "")
		if err == nil || !strings.Contains(err.Error(), "has files now") {
			t.Errorf("with replace=%t: %v", replace, err)
		}
	}
	must(t, os.Mkdir(filepath.Join(dir, workPrefix), 0o700))
	must(t, to.checkUnchanged(t.Context(), new(skepv1.VolumeTransfer), ""))
}
