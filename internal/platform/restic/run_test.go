package restic

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// standIn returns a repository on S3 whose restic is a script. That finds the repository's work directory in $HOME.
func standIn(t *testing.T, script string) *Repository {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	must(t, os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	return &Repository{work: t.TempDir(), spec: &skepv1.BackupRepository{Location: "s3:https://bucket.example.com/notes"}}
}

func TestStalledCommandEnds(t *testing.T) {
	r := standIn(t, `[ $1 != unlock ] || exit 0; echo 'Save(<data/1>) returned error: i/o timeout' >&2; exec sleep 600`)
	r.StallTimeout = 2 * time.Second
	silent, _ := io.Pipe()
	_, err := r.Backup(t.Context(), Source{Stream: silent, Name: "dump"}, nil)
	wantKind(t, err, model.Internal, "no progress for 2s")
	wantKind(t, err, model.Internal, "i/o timeout")
}

func TestProgressOfAChildCounts(t *testing.T) {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		t.Skip(err)
	}
	r := standIn(t, `sh -c 'for i in $(seq 40); do head -c 2000000 /dev/zero; sleep 0.1; done'; exit`)
	r.StallTimeout = 3 * time.Second
	must(t, r.Read(t.Context(), "id", "/"))
}

func TestFullTargetAdvisesPruning(t *testing.T) {
	for message, isFull := range map[string]bool{
		"write /nas/data/1: no space left on device":     true,
		"client.PutObject: Bucket quota exceeded":        true,
		"write $HOME/pack-1: no space left on device":    false,
		"client.PutObject: The signature does not match": false,
	} {
		_, err := standIn(t, `echo "Fatal: `+message+`" >&2; exit 1`).Backup(t.Context(), Source{}, nil)
		if err == nil || strings.Contains(err.Error(), "skep backup prune") != isFull {
			t.Errorf("%s: %v", message, err)
		}
	}
}

func TestProbeExplainsTheTarget(t *testing.T) {
	const (
		noKey   = "echo Fatal: wrong password or no key found >&2; exit 1"
		refusal = "echo 'Remove(<lock/1>) returned error, retrying after 1s: client.RemoveObject: Access Denied' >&2; exec sleep 600"
	)
	for _, tt := range []struct {
		init, rest string
		kind       model.Kind
		text       string
	}{
		{"exit", refusal, model.Precondition, "Access Denied"},
		{"exit", noKey, model.Precondition, "https://HOST/BUCKET"},
		{"echo config already initialized >&2; exit 1", noKey, model.Denied, "another recovery key"},
	} {
		err := standIn(t, "if [ $1 = init ]; then "+tt.init+"; fi; "+tt.rest).Probe(t.Context())
		wantKind(t, err, tt.kind, tt.text)
	}
}

// TestRestoreUnderSELinux has restic fail as it does when it may not remove the labels that a snapshot lacks.
func TestRestoreUnderSELinux(t *testing.T) {
	const script = `echo "$*" >>$HOME/runs; case "$*" in *"--exclude-xattr security.selinux"*) exit; esac
echo 'ignoring error for /dump: xattr.LRemove /to/dump security.selinux: permission denied' >&2
echo "Fatal: There were $(cat $HOME/errors) errors" >&2; exit 1`
	for _, tt := range []struct {
		minor    int
		errors   string
		runs     int
		excludes bool
	}{{17, "1", 2, false}, {18, "1", 2, true}, {17, "2", 1, false}, {18, "2", 1, false}} {
		r := standIn(t, script)
		r.minor = tt.minor
		must(t, os.WriteFile(filepath.Join(r.work, "errors"), []byte(tt.errors), 0o600))
		err := r.Restore(t.Context(), "id", t.TempDir())
		runs, unread := os.ReadFile(filepath.Join(r.work, "runs"))
		isAsExpected := strings.Count(string(runs), "\n") == tt.runs && strings.Contains(string(runs), "--exclude-xattr") == tt.excludes
		if (err == nil) != (tt.errors == "1") || !isAsExpected {
			t.Errorf("%+v: %v, after\n%s", tt, errors.Join(err, unread), runs)
		}
	}
}
