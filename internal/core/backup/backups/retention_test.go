package backups_test

import (
	"fmt"
	"slices"
	"strings"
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

func TestShrunkWithoutSizes(t *testing.T) {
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
		var got string
		for _, s := range backups.Shrunk(tt.list) {
			got += s.Earlier.GetSnapshot()
		}
		if got != tt.want {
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
		backups.Annotate(list, backups.Owner{Name: "own"}, &skepv1.BackupStatus{Good: &skepv1.BackupResult{Snapshot: recorded}})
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
		"later generation":          {list: by("", "own", "own.20300101-000000"), err: "another swarm"},
		"generations of another":    {list: by("", "other", "other.20300101-000000"), want: "ab1"},
		"another's old server":      {list: by("", "other.20300101-000000", "other"), err: "two different swarms"},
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
		backups.Annotate(list, backups.Owner{Name: "own"}, &skepv1.BackupStatus{LastTest: &skepv1.BackupResult{Snapshot: "ab1", Error: "no", Skipped: skipped}})
		if list[0].GetTestFailed() || list[1].GetTestFailed() == skipped {
			t.Errorf("skipped %v: %v", skipped, list)
		}
	}
}

func ids(list []*skepv1.VolumeBackup) string {
	var names []string
	for _, b := range list {
		names = append(names, b.GetSnapshot())
	}
	return strings.Join(names, " ")
}

func TestRetention(t *testing.T) {
	year := sized(make([]uint64, 365)...)
	keep, _ := backups.ParseKeep("3d,2w,2m")
	expired := backups.Retention{Keep: keep, Within: backups.Recent, Pinned: []string{"ab7"}}.Expired(year)
	kept := slices.DeleteFunc(year, func(b *skepv1.VolumeBackup) bool { return slices.Contains(expired, b) })
	if got, want := ids(kept), "ab7 ab333 ab362 ab363 ab364"; got != want { // November 30, and Sunday to Tuesday, December 31
		t.Errorf("kept %s, want %s", got, want)
	}

	hours := sized(1, 1, 1)
	hours[1].Time = timestamppb.New(at(2*day - time.Hour))
	if got := ids(backups.Retention{Within: backups.Recent}.Expired(hours)); got != "ab0" {
		t.Errorf("of the last day, %q expire", got)
	}
}

// withUploads returns one backup a day of a database of 48 MB, and of uploads with some sizes.
func withUploads(sizes ...uint64) []*skepv1.VolumeBackup {
	list := sized(sizes...)
	for _, b := range list {
		b.Volumes, b.Directories = []string{"db"}, []string{"/uploads"}
		b.Sizes = map[string]uint64{"db": 48e6, "/uploads": b.GetBytes()}
		b.Bytes += 48e6
	}
	return list
}

func TestEachPlaceIsComparedWithItself(t *testing.T) {
	retention, list := backups.Retention{Keep: map[string]int{"daily": 1}}, withUploads(10, 5e6, 5e6, 0, 0, 0)
	if shrunk := backups.Shrunk(list); len(shrunk) != 1 || shrunk[0].Place != "/uploads" || shrunk[0].Earlier != list[2] {
		t.Errorf("shrunk: %v", shrunk)
	}
	if got := ids(retention.Expired(list)); got != "ab0 ab3 ab4" {
		t.Errorf("%q expire, want all but the newest and those with the uploads", got)
	}
	for name, want := range map[string]string{"/uploads": "less than a tenth", "shop_app": "less than a tenth", "db": ""} {
		_, err := backups.Select(list, &skepv1.BackupSelector{Name: name}, at(9*day))
		wantError(t, err, want)
	}

	list[3].SizeAccepted = true
	if got := ids(retention.Expired(list)); got != "ab0 ab1 ab2 ab4" || len(backups.Shrunk(list)) > 0 {
		t.Errorf("after the size was accepted, %q expire", got)
	}
	if shrunk := backups.Shrunk(withUploads(999_999, 0)); len(shrunk) > 0 {
		t.Errorf("a small place is guarded: %v", shrunk)
	}
}

func TestSupersededBackupsExpire(t *testing.T) {
	for name, tt := range map[string]struct {
		keep string
		edit func(old []*skepv1.VolumeBackup)
		want string
	}{
		"within the retention": {keep: "4d", want: "ab0"},
		"beyond it":            {keep: "2d", want: "ab0 ab1 ab2"},
		"with other data":      {keep: "2d", edit: func(old []*skepv1.VolumeBackup) { old[0].Volumes = []string{"removed"} }, want: "ab1"},
		"with shrunk data":     {keep: "2d", edit: func(old []*skepv1.VolumeBackup) { old[1].Sizes["db"] = 1e9 }, want: "ab0"},
	} {
		list := withUploads(1, 1, 1, 1, 1)
		if tt.edit != nil {
			tt.edit(list[:3])
		}
		keep, _ := backups.ParseKeep(tt.keep)
		if got := ids(backups.Retention{Keep: keep}.ExpiredBy(list[:3], list[3:])); got != tt.want {
			t.Errorf("%s: %q expire, want %q", name, got, tt.want)
		}
	}
}
