package backups_test

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
)

// seriesWith returns the status of a series whose last backup, from a day, has some volumes.
func seriesWith(dir, service string, days int, volumes ...string) *skepv1.BackupStatus {
	status := statusOfAll(service, &skepv1.BackupResult{StartedAt: timestamppb.New(at(time.Duration(days) * day)), Volumes: volumes})
	status.All = dir == "all"
	return status
}

func TestPlacesKeepTheirSeries(t *testing.T) {
	type statuses = []*skepv1.BackupStatus
	for name, tt := range map[string]struct {
		services []string
		statuses statuses
		want     []string
	}{
		"a label is added": {
			[]string{"a_db data:/data skep.backup.keep=1d"}, statuses{seriesWith("all", "a_db", 1, "data")}, []string{"all/a_db.1: data"},
		},
		"it is removed": {[]string{"a_db data:/data"}, statuses{seriesWith("volumes", "a_db", 1, "data")}, []string{"volumes/a_db.1: data"}},
		"it is added to another writer": {
			[]string{"a_web up:/up", "a_worker up:/up skep.backup=@daily"}, statuses{seriesWith("all", "a_web", 1, "up")}, []string{"all/a_web.1: up"},
		},
		"the first writer has more data": {
			[]string{"a_web up:/up own:/own", "a_worker up:/up skep.backup=@daily"},
			statuses{seriesWith("all", "a_web", 1, "up", "own")},
			[]string{"volumes/a_worker.1: up", "all/a_web.1: own"},
		},
		"both writers get one": {
			[]string{"a_web up:/up skep.backup.keep=9d", "a_worker up:/up skep.backup.keep=9d"},
			statuses{seriesWith("all", "a_web", 1, "up")},
			[]string{"all/a_web.1: up"},
		},
		"the writer is of another stack": {
			[]string{"a_web up:/up", "b_web up:/up skep.backup=@daily"}, statuses{seriesWith("all", "a_web", 1, "up")}, []string{"volumes/b_web.1: up"},
		},
		"a dump takes the repository of the labels": {
			[]string{"a_db data:/data skep.backup.dump=dump"},
			statuses{seriesWith("volumes", "a_db", 1, "data")},
			[]string{"volumes/a_db.1: dump", "all/a_db.1: data"},
		},
		"a label has begun a second series before the upgrade": {
			[]string{"a_db data:/data skep.backup.keep=1d"},
			statuses{seriesWith("all", "a_db", 1, "data"), seriesWith("volumes", "a_db", 2, "data")},
			[]string{"volumes/a_db.1: data", "volumes/a_db.1 supersedes all/a_db.1"},
		},
		"a removed service is not superseded": {
			[]string{"a_new data:/data"}, statuses{seriesWith("all", "a_old", 1, "data")}, []string{"all/a_new.1: data"},
		},
		"a volume that a labeled service only reads": {
			[]string{"a_db data:/data media:/media:ro skep.backup=@daily"}, nil, []string{"volumes/a_db.1: data media"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inv := backups.Take(swarmWith(t, true, tt.services, tt.statuses...))
			got := describe(inv)
			for _, slot := range inv.Slots() {
				for _, status := range inv.Superseded(slot) {
					got = append(got, slot.Series().Path()+" supersedes "+backups.SeriesOf(status).Path())
				}
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// edited returns a snapshot after a change.
func edited(t *testing.T, s *store.Snapshot, change func(*store.Tx) error) *store.Snapshot {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, at(0))
	if err := change(tx); err != nil {
		t.Fatal(err)
	}
	return tx.Commit(s.Index() + 1)
}

func problems(s *store.Snapshot) (paths []string) {
	for _, p := range backups.Take(s).Places() {
		if p.GetProblem() {
			paths = append(paths, p.GetPath())
		}
	}
	return paths
}

func dismiss(tx *store.Tx) error {
	_, err := backups.Dismiss(tx, rand.Reader)
	return err
}

func TestUncoveredDataIsAProblem(t *testing.T) {
	services := []string{"a_x /srv/x:/x :/anonymous @n1 @n2", "a_y y:/y skep.backup=off"}
	if got := problems(swarmWith(t, false, services)); len(got) > 0 {
		t.Errorf("without --all: %q", got)
	}
	s := swarmWith(t, true, services)
	if diff := cmp.Diff([]string{"/x"}, problems(s)); diff != "" {
		t.Error(diff)
	}
	if got := problems(edited(t, s, dismiss)); len(got) > 0 {
		t.Errorf("after they were dismissed: %q", got)
	}
}

func TestOversizedDataWaitsForALabel(t *testing.T) {
	status := statusOfAll("a_x", nil, &skepv1.PlaceReport{Name: "/srv/x/big", Omission: skepv1.PlaceReport_TOO_LARGE})
	for labels, want := range map[string][]string{
		"":                         {"all/a_x.1: /srv/x", "NOT_COVERED /big: it has more than 50 GiB, which Skep 1.2 left out"},
		"skep.backup.include=/big": {"all/a_x.1: /srv/x /srv/x/big"},
		"skep.backup.exclude=/big": {"all/a_x.1: /srv/x", "EXCLUDED /big: the label skep.backup.exclude lists it"},
	} {
		s := swarmWith(t, true, []string{"a_x /srv/x:/x /srv/x/big:/big " + labels}, status)
		s = edited(t, s, func(tx *store.Tx) error { return backups.RecordOversized(tx, rand.Reader) })
		s = edited(t, s, func(tx *store.Tx) error { return backups.Put(tx, rand.Reader, statusOfAll("a_x", nil)) }) // the next backup
		s = edited(t, s, dismiss)
		inv := backups.Take(s)
		if diff := cmp.Diff(want, describe(inv)); diff != "" {
			t.Errorf("%q: %s", labels, diff)
		}
		if isProblem := len(problems(s)) > 0; isProblem != (labels == "") {
			t.Errorf("%q: it is a problem: %t", labels, isProblem)
		}
		if nested := inv.Slots()[0].Places[0].GetNested(); len(nested) != 1 {
			t.Errorf("%q: the directory above it leaves out %q", labels, nested)
		}
	}
}

func TestVolumesAreStoredBeforeDirectories(t *testing.T) {
	slots := backups.Take(swarmWith(t, true, []string{"a_app /srv/uploads:/uploads", "a_db data:/data", "a_late late:/late"})).Slots()
	for i := range slots {
		slots[i].Status = slots[i].Enrolled(at(time.Duration(i/2) * day))
	}
	backups.SortByTurn(slots, at(2*day))
	if got := slots[0].Name() + " " + slots[1].Name(); got != "a_db.1 a_app.1" {
		t.Errorf("the first backups are those of %s", got)
	}
}
