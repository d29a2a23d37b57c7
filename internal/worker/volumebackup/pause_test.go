package volumebackup

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

func newOrder() *skepv1.BackupOrder {
	return &skepv1.BackupOrder{
		Volumes: []*skepv1.TransferredVolume{{Name: "data"}}, Labels: map[string]string{volumespec.BackupLabel: "@daily"}, Swarm: "own",
	}
}

// enlarge makes the volume too large to be copied as a whole in every pause.
func (e *engine) enlarge(t *testing.T) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(e.dir, "data", "_data", "large"), make([]byte, smallBytes+1), 0o600))
}

func wantFiles(t *testing.T, c *Call, reply *skepv1.VolumeReply, files map[string]string) {
	t.Helper()
	dir, err := c.Unpack(t.Context(), reply.GetBackups()[0].GetSnapshot(), 0)
	must(t, err)
	for name, want := range files {
		got, err := os.ReadFile(filepath.Join(dir, name))
		if want == "" && !os.IsNotExist(err) || string(got) != want {
			t.Errorf("%s has %q, want %q: %v", name, got, want, err)
		}
	}
}

// wrapRestic runs a script before each run of restic.
func wrapRestic(t *testing.T, script string) {
	t.Helper()
	program, err := exec.LookPath("restic")
	must(t, err)
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\n"+script+"\nexec "+program+` "$@"`), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// After each pause, the database begins to write to another file, as it does with the segments of its log.
func TestBusyDatabaseIsStoredAfterThePause(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c, e := newCall(t, 1)
	needImages(t, e)
	e.enlarge(t)
	for i := 1; i <= shortPauses+1; i++ {
		e.write(t, "segment"+strconv.Itoa(i), 0)
	}
	time.Sleep(treecopy.SettleTime)
	e.before = func(pause int) { e.write(t, "table", pause) }
	e.after = func(pause int) {
		e.write(t, "table", -pause)
		e.write(t, "segment"+strconv.Itoa(pause), pause)
	}
	reply := backUp(t, c)
	if e.pauses != 2 || e.frozenPasses != 0 {
		t.Errorf("%d pauses, of which %d lasted for a pass", e.pauses, e.frozenPasses)
	}
	wantFiles(t, c, reply, map[string]string{"data/_data/table": "2", "data/_data/segment1": "1", "data/_data/segment2": "0"})
}

func TestEveryKindOfPlaceIsCaptured(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for _, isLarge := range []bool{false, true} {
		c, e := newCall(t, 1)
		needImages(t, e)
		host, order := t.TempDir(), newOrder()
		file, app, inner := filepath.Join(host, "app.db"), filepath.Join(host, "app"), filepath.Join(host, "shared", "inner")
		must(t, os.MkdirAll(filepath.Join(app, "sub", "cache"), 0o700))
		must(t, os.MkdirAll(inner, 0o700))
		write := func(text string) {
			for _, name := range []string{file, app + "/log", app + "/sub/cache/entry", inner + "/log"} {
				must(t, os.WriteFile(name, []byte(text), 0o600))
			}
		}
		if write("first"); isLarge {
			e.enlarge(t)
			time.Sleep(treecopy.SettleTime)
		}
		e.dirs, e.before, e.after = []string{host}, func(int) { write("paused") }, func(int) { write("later") }
		order.Places = []*skepv1.PlaceOrder{
			{Name: file, Written: true},
			{Name: app, Written: true, Nested: []string{app + "/sub/cache"}},
			{Name: inner, Written: true, Within: filepath.Dir(inner)},
		}
		reply, err := c.Backup(t.Context(), order, nil)
		if must(t, err); e.pauses != 1 || e.frozenPasses != 0 {
			t.Errorf("large: %t: %d pauses, of which %d lasted for a pass", isLarge, e.pauses, e.frozenPasses)
		}
		wantFiles(t, c, reply, map[string]string{
			dataOf(file): "paused", dataOf(app) + "/log": "paused", dataOf(inner) + "/log": "paused", dataOf(app) + "/sub/cache/entry": "",
		})
	}
}

func TestPauseThatCannotFitIsNotBegun(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c, e := newCall(t, 1)
	for i := range manyFiles {
		must(t, os.WriteFile(filepath.Join(e.dir, "data", "_data", strconv.Itoa(i)), nil, 0o600))
	}
	wrote := make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	go func() { // a busy machine may take seconds until the first pass
		defer close(wrote)
		for backoff.Sleep(ctx, 100*time.Millisecond) == nil {
			_ = os.Chtimes(filepath.Join(e.dir, "data", "_data", "0"), time.Now(), time.Now())
		}
	}()
	defer func() { cancel(); <-wrote }()
	order := newOrder()
	order.PauseLimitMillis = 50
	reply, err := c.Backup(t.Context(), order, nil)
	must(t, err)
	for _, want := range []string{"was not paused", volumespec.BackupDumpLabel, backups.ExcludeLabel} {
		if !strings.Contains(reply.GetPauseFailure(), want) {
			t.Errorf("the reply lacks %q: %v", want, reply)
		}
	}
	if list, err := c.List(t.Context()); err != nil || len(list)+len(reply.GetBackups())+e.pauses > 0 {
		t.Errorf("after %d pauses, the backups are %v, %v", e.pauses, list, err)
	}

	order.PauseLimitMillis, order.Labels[backups.ModeLabel] = 0, string(backups.Pause)
	reply, err = c.Backup(t.Context(), order, nil)
	if must(t, err); len(reply.GetBackups()) != 1 || e.frozenPasses != 1 {
		t.Errorf("with a written mode, %d passes were made during a pause: %v", e.frozenPasses, reply)
	}
}

func TestEstimate(t *testing.T) {
	const mb = 1_000_000
	for _, tt := range []struct {
		first         firstPass
		read, changed int64
		fits          bool
	}{
		{firstPass{files: 1000, took: 400 * time.Second}, 1000 * mb, 300 * mb, false},
		{firstPass{files: 1000, took: 400 * time.Second}, 1000 * mb, 10 * mb, true},
		{firstPass{files: 1, took: 40 * time.Second}, 16 * mb, 16 * mb, false},
		{firstPass{files: 500_000, took: 20 * time.Second}, 0, 3 * mb, true},
		{firstPass{files: 500_000, took: 10 * time.Hour}, 100_000 * mb, 3 * mb, true},
	} {
		if got := tt.first.estimate(tt.read, tt.changed); (got <= backups.DefaultPauseLimit) != tt.fits {
			t.Errorf("%+v: %s", tt, got)
		}
	}
}

func TestOnlyAWrittenModeExtendsTheLimit(t *testing.T) {
	b := &backup{order: newOrder()}
	if limit, fits := b.pauseLimit(10*time.Second, 5*time.Minute); limit != 90*time.Second || fits {
		t.Errorf("with only a schedule, the limit is %s, and the pause fits: %t", limit, fits)
	}
	b.order.Labels[backups.ModeLabel] = string(backups.Pause)
	if limit, fits := b.pauseLimit(10*time.Second, 2*time.Hour); limit != holdLimit || !fits {
		t.Errorf("with a mode, the limit is %s, and the pause fits: %t", limit, fits)
	}
}

func TestPauseAtItsLimitHasResticsMessage(t *testing.T) {
	slow.Skip(t)
	c, e := newCall(t, 1)
	wrapRestic(t, "echo 'Save(<data/1>) returned error: 503 Slow Down' >&2; exec sleep 600")
	b := &backup{Call: c, order: newOrder()}
	err := b.pause(t.Context(), 3*time.Second, b.store)
	if _, ok := errors.AsType[pauseError](err); !ok || !strings.Contains(err.Error(), "503 Slow Down") || e.paused {
		t.Errorf("paused: %t, %v", e.paused, err)
	}
}

func TestSmallBackupRunsResticTwice(t *testing.T) {
	slow.Skip(t)
	c, e := newCall(t, 1)
	e.write(t, "file", 12345)
	must(t, os.Link(filepath.Join(e.dir, "data", "_data", "file"), filepath.Join(e.dir, "data", "_data", "hard")))
	first, log := backUp(t, c), filepath.Join(t.TempDir(), "log")
	wrapRestic(t, "echo $1 >>"+log)
	second := backUp(t, c)
	if runs, err := os.ReadFile(log); string(runs) != "snapshots\nbackup\n" {
		t.Errorf("restic ran %q, %v", runs, err)
	}
	list, err := c.List(t.Context())
	if must(t, err); len(list) != 2 || !proto.Equal(list[0], first.GetBackups()[0]) || !proto.Equal(list[1], second.GetBackups()[0]) {
		t.Errorf("the repository has %v, and the replies are %v and %v", list, first, second)
	}
	if got := second.GetBackups()[0].GetBytes(); got != 10 {
		t.Errorf("the backup has %d bytes, want 10, as restic counts them", got)
	}
}

// dumper has the running task of the slot db.1.
type dumper struct{ *engine }

func (dumper) List(context.Context) ([]*container.InspectResponse, error) {
	config := &container.Config{Labels: map[string]string{model.TaskIDLabel: "task"}}
	return []*container.InspectResponse{{ID: "c", Name: "/db.1.task", Config: config, State: &container.State{Running: true}}}, nil
}

func TestHangingDumpFails(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c, e := newCall(t, 1)
	_, err := c.repo.Prepare(t.Context())
	must(t, err)
	c.Engine, c.repo.StallTimeout = dumper{e}, 3*time.Second
	for output, want := range map[string]string{"": "has printed nothing for 3s", "half": "no progress for 3s"} {
		c.Exec = func(ctx context.Context, _, _ string, _ containeropt.Hook, out io.Writer) error {
			if output != "" {
				_, _ = io.WriteString(out, output)
			}
			<-ctx.Done()
			return ctx.Err()
		}
		b := &backup{Call: c, order: &skepv1.BackupOrder{Slot: &skepv1.Slot{Service: "db", Slot: 1}}}
		b.config.Dump = []containeropt.Hook{{}}
		if err := b.dump(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("after the output %q: %v", output, err)
		}
	}
}
