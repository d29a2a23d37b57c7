package supervise

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
)

func noRuntime() Runtime { return Runtime{} }

// program writes a shell script into a directory.
func program(t *testing.T, dir, name, script string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
}

// The first runtime that can run a container is chosen, and the result explains why others were not.
func TestChoose(t *testing.T) {
	const works, fails = `[ "$1" = --version ] && echo runtime 1.2; exit 0`, `[ "$1" = --version ] && exit 0; echo no cgroups; exit 1`
	for _, c := range []struct {
		name       string
		want       string // requested
		crun, runc string
		chosen     string
		says       string // a warning, or the error
	}{
		{"both work", "", works, works, "crun", ""},
		{"crun does not", "", fails, works, "runc", "crun does not work on this machine: exit status 1: no cgroups"},
		{"crun is not there", "", "", works, "runc", ""},
		{"one is asked for", "runc", works, works, "runc", ""},
		{"none works", "", fails, "", "", "runc is not installed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bin := t.TempDir()
			t.Setenv("PATH", bin+":/bin:/usr/bin:/sbin:/usr/sbin")
			if c.crun == "" || c.runc == "" {
				t.Setenv("PATH", bin)
			}
			program(t, bin, "containerd-shim-skep-v1", `shift; exec "$@"`) // between us and crun on some machines
			program(t, bin, "skep-init", "")
			for name, script := range map[string]string{"crun": c.crun, "runc": c.runc} {
				if script != "" {
					program(t, bin, name, script)
				}
			}
			scratch := t.TempDir()
			r, err := Choose(t.Context(), Choice{
				Name: c.want, Init: filepath.Join(bin, "skep-init"), Shim: filepath.Join(bin, "containerd-shim-skep-v1"), Scratch: scratch,
				CgroupParent: "/none",
			})
			if r.Name != c.chosen || (err != nil) != (c.chosen == "") || err != nil && model.KindOf(err) != model.Unavailable {
				t.Fatalf("%+v, %v", r, err)
			}
			said := strings.Join(r.Warnings, "; ")
			if err != nil {
				said = err.Error()
			}
			if !strings.Contains(said, c.says) || c.says == "" && said != "" {
				t.Errorf("says %q", said)
			}
			if left, err := os.ReadDir(scratch); err != nil || len(left) > 0 {
				t.Errorf("left: %v, %v", left, err)
			}
		})
	}
}

func TestRecursiveReadOnlyNeedsARuntimeThatKnowsIt(t *testing.T) {
	for version, want := range map[string]bool{
		"crun 1.8.1": true, "crun 1.3": false, "runc 1.1.5+ds1": true, "runc 1.0.3": false, "runc ": false,
	} {
		name, number, _ := strings.Cut(version, " ")
		if err := (Runtime{Name: name, Version: number}).RecursiveReadOnly(); (err == nil) != want {
			t.Errorf("%s: %v", version, err)
		}
	}
}

// If containerd does not start, the error names its log.
func TestContainerdExitsAtStart(t *testing.T) {
	slow.Skip(t)
	bin, dir := t.TempDir(), t.TempDir()
	program(t, bin, "skep-containerd", "echo no space left; exit 1")
	c := New(Config{
		Dir: dir, State: t.TempDir(), Program: filepath.Join(bin, "skep-containerd"), Snapshotter: "overlayfs",
		Log: slog.New(slog.DiscardHandler),
	}, noRuntime)
	err := c.Start(t.Context())
	if err == nil || !strings.Contains(err.Error(), c.LogPath()) {
		t.Errorf("%v", err)
	}
	if text, err := os.ReadFile(c.LogPath()); err != nil || string(text) != "no space left\n" {
		t.Errorf("log %q, %v", text, err)
	}
	if err := c.Stop(t.Context()); err != nil || !c.Ending() {
		t.Errorf("stop what does not run: %v", err)
	}
}

// TestDamagedDataIsSetAside: containerd would delete what a damaged database no longer mentions.
func TestDamagedDataIsSetAside(t *testing.T) {
	const meta, snapshots = "io.containerd.metadata.v1.bolt/meta.db", "io.containerd.snapshotter.v1.overlayfs/metadata.db"
	for name, c := range map[string]struct {
		harm  func(path string) error
		layer bool // of a container's file system
		aside bool
	}{
		"whole":                    {func(string) error { return nil }, true, false},
		"cut short":                {func(p string) error { return os.Truncate(p, 5000) }, true, true},
		"gone":                     {os.Remove, true, true},
		"gone before anything was": {os.Remove, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			dir := t.TempDir()
			ctd := New(Config{Dir: dir, Snapshotter: "overlayfs", Log: slog.New(slog.NewTextHandler(&log, nil))}, noRuntime)
			for _, db := range []string{meta, snapshots} {
				path := filepath.Join(dir, "root", db)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				b, err := bbolt.Open(path, 0o600, nil)
				if err != nil {
					t.Fatal(err)
				}
				err = b.Update(func(tx *bbolt.Tx) error { // as containerd's list of one layer
					version, err := tx.CreateBucket([]byte("v1"))
					if err != nil {
						return err
					}
					list, err := version.CreateBucket([]byte("snapshots"))
					if err != nil {
						return err
					}
					return list.SetSequence(1)
				})
				if err := errors.Join(err, b.Close()); err != nil {
					t.Fatal(err)
				}
			}
			if c.layer {
				if err := os.MkdirAll(filepath.Join(dir, "root", filepath.Dir(snapshots), "snapshots/1/fs"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.harm(filepath.Join(dir, "root", meta)); err != nil {
				t.Fatal(err)
			}
			if err := ctd.checkData(t.Context()); err != nil {
				t.Fatal(err)
			}
			_, err := os.Stat(filepath.Join(dir, "root.damaged"))
			if (err == nil) != c.aside || strings.Contains(log.String(), "damaged") != c.aside {
				t.Errorf("set aside: %v; %s", err, log.String())
			}
		})
	}
}
