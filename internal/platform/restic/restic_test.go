package restic

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantKind(t *testing.T, err error, kind model.Kind, text string) {
	t.Helper()
	if err == nil || model.KindOf(err) != kind || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "hidden") {
		t.Errorf("error %v, want %q of kind %v", err, text, kind)
	}
}

func open(t *testing.T, location, path, password string) (*Repository, error) {
	t.Helper()
	if _, err := Version(t.Context()); err != nil {
		t.Skip(err)
	}
	return Open(t.Context(), &skepv1.BackupRepository{Location: location, Path: path, Password: password}, t.TempDir())
}

// created returns a new repository, which is the marker of its target.
func created(t *testing.T) *Repository {
	t.Helper()
	r, err := open(t, t.TempDir(), backups.MarkerPath, "hidden")
	must(t, err)
	_, err = r.Prepare(t.Context())
	must(t, err)
	return r
}

func TestVersion(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	_, err := Version(t.Context())
	wantKind(t, err, model.Unimplemented, "restic is not installed")
	must(t, os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\necho restic 0.12.1 compiled with go1.18\n"), 0o700))
	_, err = Version(t.Context())
	wantKind(t, err, model.Unimplemented, "restic 0.12 is too old")
}

// TestUnreadableIsNotEmpty has restic fail in ways that resemble a repository without backups.
func TestUnreadableIsNotEmpty(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for script, want := range map[string]model.Kind{
		"echo Fatal: unable to open config file: Stat: The specified key does not exist. >&2; exit 1":                  model.NotFound,
		"echo Fatal: unable to open config file: Stat: The Access Key Id you provided does not exist here >&2; exit 1": model.Internal,
		"echo could not load snapshots: timeout >&2; echo '[]'":                                                        model.Internal,
	} {
		must(t, os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
		_, err := (&Repository{work: t.TempDir()}).Snapshots(t.Context())
		wantKind(t, err, want, "")
	}
}

func TestOpenErrors(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	_, err := open(t, t.TempDir(), "volumes/db.1", "hidden")
	wantKind(t, err, model.Precondition, "is not mounted")
	marker := created(t)
	must(t, marker.Probe(t.Context())) // it exists
	location := marker.spec.GetLocation()
	for path, want := range map[string]struct {
		kind model.Kind
		text string
	}{"volumes/db.1": {model.NotFound, "there is no repository"}, backups.MarkerPath: {model.Denied, "another recovery key"}} {
		r, err := open(t, location, path, "hidden too")
		must(t, err)
		_, err = r.Snapshots(t.Context())
		wantKind(t, err, want.kind, want.text)
	}
}

func TestMessagesBecomeText(t *testing.T) {
	out := tail(`{"message_type":"error","error":{"Op":"read"},"item":"/a"}` + "\nFatal:  full\n" + `{"code":1,"message":"the end"}`)
	if got, want := out.String(), "cannot read /a; Fatal: full the end"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestLongMessageBeginsWithAWord(t *testing.T) {
	out := tail(strings.Repeat("retrying ", 100) + "refused")
	if got := out.String(); !strings.HasPrefix(got, "... retrying ") || !strings.HasSuffix(got, " refused") || len(got) > maxText+4 {
		t.Errorf("got %q", got)
	}
}

func TestStackTraceDoesNotHideTheCause(t *testing.T) {
	frame := "github.com/restic/restic/internal/backend/local.(*Local).Save\n\tgithub.com/restic/restic/internal/backend/local/local.go:171\n"
	out := tail("write /nas/a: no space left on device\n" + strings.Repeat(frame, 10) + "main.main\nruntime.goexit\n\truntime/asm_amd64.s:1594\n")
	if got, want := out.String(), "write /nas/a: no space left on device"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestUnreadableFileIsIncomplete(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	r, dir := created(t), t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "file"), []byte("text"), 0o600))
	// Not even root can read a process's memory from its start.
	stored, err := r.Backup(t.Context(), Source{Dir: "/", Paths: []string{filepath.Join(dir, "file"), "proc/self/mem"}}, []string{"a"})
	if stored.ID == "" || !errors.Is(err, ErrIncomplete) || strings.Contains(err.Error(), "message_type") {
		t.Errorf("snapshot %q, %v", stored.ID, err)
	}
	_, err = r.Backup(t.Context(), Source{Dir: dir, Paths: []string{"file", "vanished"}}, []string{"a"})
	if !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a backup without one of its paths: %v", err)
	}
}

// TestDeleteRemovesDeadLocks kills a backup, whose lock would keep the next deletion from starting.
func TestDeleteRemovesDeadLocks(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	r, ctx := created(t), t.Context()
	var ids []string
	for _, text := range []string{"expired", "kept"} {
		stored, err := r.Backup(ctx, Source{Stream: strings.NewReader(text), Name: "dump"}, []string{"a"})
		must(t, err)
		ids = append(ids, r.FullID(stored))
	}
	killed := exec.CommandContext(ctx, "restic", "backup", "--stdin")
	killed.Env = r.environment()
	in, err := killed.StdinPipe()
	must(t, errors.Join(err, killed.Start()))
	_, err = in.Write(make([]byte, 1<<20)) // restic reads only once it has its lock
	must(t, errors.Join(err, killed.Process.Kill()))
	_ = killed.Wait()
	must(t, r.Delete(ctx, ids[:1]))
	list, err := r.Snapshots(ctx)
	if must(t, err); len(list) != 1 || list[0].ID != ids[1] {
		t.Fatalf("kept %v, want %s", list, ids[1])
	}
	var out bytes.Buffer
	if err := r.Dump(ctx, ids[1], "/dump", &out); err != nil || out.String() != "kept" {
		t.Errorf("after pruning, a snapshot has %q, %v", &out, err)
	}
}

func TestDamageIsFoundAndNotReused(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	r, dir := created(t), t.TempDir()
	var text []byte
	for i := range 100000 {
		text = fmt.Appendln(text, i*i)
	}
	must(t, os.WriteFile(filepath.Join(dir, "file"), text, 0o600))
	stored, err := r.Backup(t.Context(), Source{Dir: dir, Paths: []string{"file"}}, []string{"a"})
	if must(t, err); stored.Bytes != uint64(len(text)) {
		t.Errorf("%d bytes were stored, want %d", stored.Bytes, len(text))
	}
	packs, err := filepath.Glob(filepath.Join(r.location(), "data", "*", "*"))
	must(t, err)
	for _, pack := range packs {
		if data, _ := os.ReadFile(pack); len(data) > 10000 {
			data[5000]++
			must(t, errors.Join(os.Remove(pack), os.WriteFile(pack, data, 0o600)))
		}
	}
	if err := r.Restore(t.Context(), stored.ID, t.TempDir()); err == nil {
		t.Error("a damaged snapshot was restored")
	}
	if damaged, err := r.Repair(t.Context()); err != nil || !damaged {
		t.Fatalf("damaged: %t, %v", damaged, err)
	}
	stored, err = r.Backup(t.Context(), Source{Dir: dir, Paths: []string{"file"}}, []string{"a"})
	must(t, errors.Join(err, r.Restore(t.Context(), stored.ID, t.TempDir())))
	if damaged, err := r.Repair(t.Context()); err != nil || damaged {
		t.Errorf("after the data was stored again: damaged: %t, %v", damaged, err)
	}
}

// TestOOMScore has a stand-in for restic wait for its score, which is set after its start.
func TestOOMScore(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	const script = "#!/bin/sh\nuntil read -r score </proc/$$/oom_score_adj; [ $score = 1000 ]; do :; done; echo '[]'\n"
	must(t, os.WriteFile(filepath.Join(dir, "restic"), []byte(script), 0o700))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := (&Repository{work: t.TempDir()}).Snapshots(ctx)
	must(t, err)
}
