package backups_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
)

// sized returns one backup a day, with the IDs ab0, ab1 and so on.
func sized(sizes ...uint64) []*skepv1.VolumeBackup {
	var list []*skepv1.VolumeBackup
	for i, size := range sizes {
		list = append(list, &skepv1.VolumeBackup{
			Snapshot: fmt.Sprint("ab", i), Time: timestamppb.New(at(time.Duration(i) * day)), Bytes: size, Mode: "pause",
		})
	}
	return list
}

func TestLarger(t *testing.T) {
	accepted, dump := sized(1000, 5, 6), sized(1000, 5)
	accepted[1].SizeAccepted, dump[1].Mode = true, "dump"
	again := sized(9000, 500, 5)
	again[1].SizeAccepted = true
	for name, tt := range map[string]struct {
		list []*skepv1.VolumeBackup
		want string
	}{
		"none": {}, "a tenth": {list: sized(1000, 100)}, "less": {sized(1000, 99), "ab0"}, "stays small": {sized(1000, 5, 5, 5), "ab0"},
		"in steps": {sized(1000, 300, 90), "ab0"}, "restored": {list: sized(1000, 0, 1000)}, "accepted": {list: accepted},
		"shrinks again": {again, "ab1"}, "first dump": {list: dump},
	} {
		if got := backups.Larger(tt.list).GetSnapshot(); got != tt.want {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}

func TestSelect(t *testing.T) {
	steady, shrunk := sized(50, 50, 50), sized(1000, 1)
	by := func(recorded string, swarms ...string) []*skepv1.VolumeBackup {
		list := sized(make([]uint64, len(swarms))...)
		for i, swarm := range swarms {
			list[i].Swarm = swarm
		}
		backups.Annotate(list, "own", &skepv1.BackupStatus{Good: &skepv1.BackupResult{Snapshot: recorded}})
		return list
	}
	for name, tt := range map[string]struct {
		list      []*skepv1.VolumeBackup
		selector  *skepv1.BackupSelector
		want, err string
	}{
		"newest":                    {list: steady, want: "ab2"},
		"by ID":                     {list: steady, selector: &skepv1.BackupSelector{Snapshot: "AB1"}, want: "ab1"},
		"by time":                   {list: steady, selector: &skepv1.BackupSelector{At: timestamppb.New(at(day))}, want: "ab1"},
		"too early":                 {list: steady, selector: &skepv1.BackupSelector{At: timestamppb.New(at(-1))}, err: "no backup that old"},
		"unknown":                   {list: steady, selector: &skepv1.BackupSelector{Snapshot: "c"}, err: `no backup "c"`},
		"ambiguous":                 {list: steady, selector: &skepv1.BackupSelector{Snapshot: "ab"}, err: "give more of it"},
		"future":                    {list: sized(5, 5, 5, 5, 5), err: "dated in the future"},
		"before the future":         {list: sized(5, 5, 5, 5, 5), selector: &skepv1.BackupSelector{At: timestamppb.New(at(day))}, want: "ab1"},
		"foreign over own":          {list: by("", "own", "other"), err: "another swarm, and the last one of this swarm is ab0"},
		"foreign over untagged own": {list: by("ab0", "", "other"), err: "another swarm"},
		"foreign, named":            {list: by("", "own", "other"), selector: &skepv1.BackupSelector{Snapshot: "ab1"}, want: "ab1"},
		"own over foreign":          {list: by("", "other", "own"), want: "ab1"},
		"new swarm":                 {list: by("", "", "other"), want: "ab1"},
		"new swarm, untagged":       {list: by("", "", ""), want: "ab1"},
		"two other swarms":          {list: by("", "other", "third"), err: "two different swarms"},
		"untagged over recorded":    {list: by("ab0", "own", ""), err: "does not say which swarm"},
		"restored state":            {list: by("ab0", "own", "own"), want: "ab1"},
		"empty":                     {err: "no backups"},
		"shrunk":                    {list: shrunk, err: "less than a tenth of backup ab0"},
		"shrunk, named":             {list: shrunk, selector: &skepv1.BackupSelector{Snapshot: "ab1"}, want: "ab1"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := backups.Select(tt.list, tt.selector, at(3*day))
			if wantError(t, err, tt.err); got.GetSnapshot() != tt.want {
				t.Errorf("selected %q, want %q", got.GetSnapshot(), tt.want)
			}
		})
	}
}

func TestFailedTestIsMarked(t *testing.T) {
	for _, skipped := range []bool{false, true} {
		list := sized(50, 50)
		backups.Annotate(list, "own", &skepv1.BackupStatus{LastTest: &skepv1.BackupResult{Snapshot: "ab1", Error: "no", Skipped: skipped}})
		if list[0].GetTestFailed() || list[1].GetTestFailed() == skipped {
			t.Errorf("skipped %v: %v", skipped, list)
		}
	}
}
