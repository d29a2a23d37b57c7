package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/moby/buildkit/cache/metadata"
	bolt "go.etcd.io/bbolt"
)

func exists(root, name string) bool {
	_, err := os.Stat(filepath.Join(root, name))
	return err == nil
}

func TestRecordsAreMarkedWhileNotFlushed(t *testing.T) {
	root := t.TempDir()
	records, err := metadata.NewStore(filepath.Join(root, recordsFile))
	if err != nil {
		t.Fatal(err)
	}
	defer records.Close()
	synctest.Test(t, func(t *testing.T) {
		f := &flushes{root: root, bootID: []byte("1"), records: records.DB()}
		want := func(when string, off bool) {
			t.Helper()
			if err := f.records.View(func(tx *bolt.Tx) error {
				if tx.DB().NoSync != off || exists(root, markerFile) != off {
					t.Errorf("%s: flushes off: %t, marked: %t, want %t", when, tx.DB().NoSync, exists(root, markerFile), off)
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		}
		f.during(func() {
			f.during(func() { want("during two builds", true) })
			time.Sleep(2 * flushDelay)
			want("after one of them", true)
		})
		time.Sleep(flushDelay)
		synctest.Wait()
		want("after both", false)
	})
}

type fakeLeases struct {
	leases.Manager

	held []leases.Lease
}

func (f *fakeLeases) List(context.Context, ...string) ([]leases.Lease, error) {
	return slices.Clone(f.held), nil
}

func (f *fakeLeases) Delete(_ context.Context, l leases.Lease, _ ...leases.DeleteOpt) error {
	f.held = slices.DeleteFunc(f.held, func(o leases.Lease) bool { return o.ID == l.ID })
	return nil
}

func TestCacheIsDiscardedOnlyAfterPowerFailure(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		kept  bool
	}{
		"flushed":                {map[string]string{}, true},
		"the process was killed": {map[string]string{markerFile: "this boot"}, true},
		"the host stopped":       {map[string]string{markerFile: "another boot"}, false},
	} {
		root, held := t.TempDir(), &fakeLeases{held: []leases.Lease{{ID: "step"}}}
		c.files[recordsFile], c.files[keysFile] = "records", "keys"
		for file, text := range c.files {
			if err := os.WriteFile(filepath.Join(root, file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := discardDamagedCache(t.Context(), root, []byte("this boot"), held); err != nil {
			t.Fatal(err)
		}
		if got := []bool{exists(root, recordsFile), exists(root, keysFile), len(held.held) > 0}; slices.Contains(got, !c.kept) {
			t.Errorf("%s: records, keys and leases are kept: %v, want %t", name, got, c.kept)
		}
	}
}
