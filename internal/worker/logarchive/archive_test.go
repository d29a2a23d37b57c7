package logarchive_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/worker/logarchive"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

const day = 24 * time.Hour

// add archives the log of a task with one line in each file, and then removes the container's directory.
func add(t *testing.T, a *logarchive.Archive, service, task string, end time.Time, suffixes ...string) {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "c-json.log")
	for _, suffix := range suffixes {
		line := jsonlog.Append(nil, jsonlog.Entry{Time: end, Data: []byte(task + suffix + "\n")})
		if err := os.WriteFile(path+suffix, line, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path+suffix, end, end); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 { // a removal that fails is repeated
		if err := a.Add(logarchive.Task{ID: task, ServiceID: service, ServiceName: "shop.web", Slot: 2}, path); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
}

func want(t *testing.T, a *logarchive.Archive, service string, begin time.Time, lines ...string) {
	t.Helper()
	logs, gotBegin, err := a.List(func(id string) bool { return id == service })
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, l := range logs {
		if l.ServiceName != "shop.web" || l.Slot != 2 {
			t.Errorf("the log belongs to %+v", l.Task)
		}
		err := jsonlog.Read(t.Context(), l.Path, jsonlog.Options{Tail: -1}, func(e jsonlog.Entry) error {
			got = append(got, strings.TrimSpace(string(e.Data)))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(got, lines) || !gotBegin.Equal(begin) {
		t.Errorf("service %s has %q from %s, want %q from %s", service, got, gotBegin, lines, begin)
	}
}

func prune(t *testing.T, a *logarchive.Archive, now time.Time) {
	t.Helper()
	if err := a.Prune(now); err != nil {
		t.Fatal(err)
	}
}

func TestAge(t *testing.T) {
	a, now := &logarchive.Archive{Dir: filepath.Join(t.TempDir(), "logs"), MaxAge: 7 * day}, time.Now().Truncate(time.Second)
	prune(t, a, now)
	add(t, a, "s", "new", now.Add(-day), "", ".1")
	add(t, a, "s", "old", now.Add(-8*day), "")
	add(t, a, "s", "silent", now)
	add(t, a, "other", "foreign", now, "")
	want(t, a, "s", time.Time{}, "old", "new.1", "new")
	prune(t, a, now)
	want(t, a, "s", now.Add(-8*day), "new.1", "new")
	want(t, a, "other", time.Time{}, "foreign")

	prune(t, a, now.Add(8*day))
	want(t, a, "s", now)
	if left, _ := os.ReadDir(a.Dir); len(left) != 1 {
		t.Errorf("the archive still has %v", left)
	}
}

func TestCrashLoopDisplacesOnlyItsOwnLogs(t *testing.T) {
	a, now := &logarchive.Archive{Dir: t.TempDir(), MaxAge: day, MaxBytes: 3 * 128 << 10}, time.Now().Truncate(time.Second)
	add(t, a, "quiet", "q", now.Add(-time.Hour), "")
	for i, task := range []string{"a", "b", "c", "d"} {
		add(t, a, "loop", task, now.Add(time.Duration(i)*time.Second), "")
	}
	prune(t, a, now)
	want(t, a, "quiet", time.Time{}, "q")
	want(t, a, "loop", now.Add(time.Second), "c", "d")
}

func TestDisabled(t *testing.T) {
	a := &logarchive.Archive{Dir: filepath.Join(t.TempDir(), "logs")}
	add(t, a, "s", "t", time.Now(), "")
	if logs, begin, err := a.List(func(string) bool { return true }); len(logs) > 0 || begin.IsZero() || err != nil {
		t.Errorf("the archive has %v from %s: %v", logs, begin, err)
	}
}

func TestInvalidName(t *testing.T) {
	a := &logarchive.Archive{Dir: t.TempDir(), MaxAge: day}
	if err := a.Add(logarchive.Task{ID: "t", ServiceID: "s", ServiceName: "/../../x"}, filepath.Join(t.TempDir(), "log")); err == nil {
		t.Error("a name with a path was accepted")
	}
}
