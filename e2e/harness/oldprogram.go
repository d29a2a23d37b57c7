package harness

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// PreviousRelease is the commit of the last release, from which a swarm can be upgraded one node at a time.
// PreviousVersion is its version.
const (
	PreviousRelease = "31f97def"
	PreviousVersion = "1.2.0"
)

// ProgramAt returns the skep program of a commit, with the other programs in the same directory. The build is cached.
func ProgramAt(t *testing.T, commit string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(cache, "skep-e2e", commit)
	skep := filepath.Join(dir, "skep")
	if _, err := os.Stat(skep); err == nil {
		return skep
	}
	if _, err := Try(t, time.Minute, "git", "-C", "../..", "cat-file", "-e", commit+"^{commit}"); err != nil {
		t.Skipf("this checkout lacks the history that version %s is built from: %v", commit, err)
	}
	source := t.TempDir()
	Run(t, "sh", "-c", "git -C ../.. archive "+commit+" | tar -x -C "+source)
	if out, err := Try(t, 15*time.Minute, "make", "-C", source, "build", "VERSION="+commit, "COMMIT="+commit); err != nil {
		t.Fatalf("build %s: %v\n%s", commit, err, out)
	}
	// The directory appears atomically.
	if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.RemoveAll(dir+".new")); err != nil {
		t.Fatal(err)
	}
	Run(t, "cp", "-r", filepath.Join(source, "bin"), dir+".new")
	if err := os.Rename(dir+".new", dir); err != nil {
		t.Fatal(err)
	}
	return skep
}
