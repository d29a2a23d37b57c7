package backups_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// swarmWith returns a swarm whose services run on the node n1, or with @NODE on another; old runs version 1.1.0. A service is written as its
// name, its mounts as SOURCE:TARGET[:ro], and its labels as KEY=VALUE. The part of its name before _ is its stack.
func swarmWith(t *testing.T, all bool, services []string, statuses ...*skepv1.BackupStatus) *store.Snapshot {
	t.Helper()
	objects := []model.Object{fixture.Cluster(), fixture.SkepNode("old", api.NodeRole_WORKER, "1.1.0", "21")}
	for _, id := range []string{"n1", "n2"} {
		objects = append(objects, fixture.SkepNode(id, api.NodeRole_MANAGER, "1.2.0", "22"))
	}
	var records []*skepv1.SlotVolumes
	for _, line := range services {
		service, nodes := parseService(line)
		objects = append(objects, service)
		for i, node := range nodes {
			task := fixture.Task(fmt.Sprint(service.GetId(), i), service.GetId(), uint64(i+1), api.TaskState_RUNNING, api.TaskState_RUNNING)
			task.NodeId, task.Spec = node, service.GetSpec().GetTask()
			objects = append(objects, task)
			record := &skepv1.SlotVolumes{Service: service.GetId(), Slot: task.GetSlot(), Current: &skepv1.VolumeCopy{NodeId: node, Hostname: node}}
			for _, m := range task.GetSpec().GetContainer().GetMounts() {
				if m.GetType() == api.Mount_VOLUME && m.GetSource() != "" {
					record.Current.Volumes = append(record.Current.Volumes, &skepv1.LocalVolume{Source: m.GetSource(), Name: m.GetSource(), Id: node})
				}
			}
			if len(record.GetCurrent().GetVolumes()) > 0 {
				records = append(records, record)
			}
		}
	}
	state := fixture.NewState(t, objects...)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		err := backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/mnt/nas/backups", All: all})
		err = errors.Join(err, oldslots.Put(tx, records...))
		for _, status := range statuses {
			err = errors.Join(err, backups.Put(tx, rand.Reader, status))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return state.View()
}

func parseService(line string) (_ *api.Service, nodes []string) {
	words := strings.Fields(line)
	stack, _, _ := strings.Cut(words[0], "_")
	service := fixture.Service(words[0], words[0], fixture.WithLabel(stackname.Label, stack))
	spec := service.GetSpec()
	for _, word := range words[1:] {
		if key, value, isLabel := strings.Cut(word, "="); isLabel {
			spec.Annotations.Labels[key] = value
		} else if node, isNode := strings.CutPrefix(word, "@"); isNode {
			nodes = append(nodes, node)
		} else {
			parts := strings.Split(word, ":")
			m := &api.Mount{Type: api.Mount_VOLUME, Source: parts[0], Target: parts[1], Readonly: len(parts) > 2}
			if strings.HasPrefix(word, "/") {
				m.Type = api.Mount_BIND
			}
			spec.GetTask().GetContainer().Mounts = append(spec.GetTask().GetContainer().Mounts, m)
		}
	}
	if nodes == nil {
		nodes = []string{"n1"}
	}
	spec.GetReplicated().Replicas = uint64(len(nodes))
	return service, nodes
}

// describe lists what each series stores, and the places that none does.
func describe(inv *backups.Inventory) (lines []string) {
	for _, slot := range inv.Slots() {
		names := strings.Join(slot.Names(), " ")
		if slot.Config.Mode == backups.Dump {
			names = "dump"
		}
		lines = append(lines, slot.Series().Path()+": "+names)
	}
	for _, p := range inv.Places() {
		if p.GetCoverage() != skepv1.Place_COVERED {
			lines = append(lines, fmt.Sprintf("%s %s: %s", p.GetCoverage(), p.GetPath(), p.GetReason()))
		}
	}
	return lines
}

func TestInventory(t *testing.T) {
	for name, tt := range map[string]struct {
		all            bool
		services, want []string
	}{
		"no label": {services: []string{"a_db data:/data"}, want: []string{"NOT_COVERED /data: no backup is set up for it"}},
		"a label does not begin to upload directories": {
			services: []string{"a_db data:/data /srv/photos:/photos skep.backup=@daily"},
			want:     []string{"volumes/a_db.1: data", "NOT_COVERED /photos: the backups of its service have only the volumes that it writes to"},
		},
		"include and exclude": {
			services: []string{"a_db data:/data cache:/cache /srv/p:/p skep.backup=@daily skep.backup.include=/p/ skep.backup.exclude=/cache"},
			want:     []string{"volumes/a_db.1: data /srv/p", "EXCLUDED /cache: the label skep.backup.exclude lists it"},
		},
		"a dump has no files": {
			services: []string{"a_db data:/data skep.backup=@daily skep.backup.dump=dump"},
			want:     []string{"volumes/a_db.1: dump", "NOT_COVERED /data: the backups of its service have only a dump"},
		},
		"all": {
			all: true, services: []string{"a_db data:/data", "a_web /srv/up:/up /srv/nginx.conf:/conf:ro :/tmp"},
			want: []string{"all/a_db.1: data", "all/a_web.1: /srv/up /srv/nginx.conf", "NOT_COVERED /tmp: each task gets a new one"},
		},
		"all stores the files beside a dump, which needs no schedule or volume": {
			all: true, services: []string{"a_db /srv/db:/data skep.backup.dump=dump"}, want: []string{"volumes/a_db.1: dump", "all/a_db.1: /srv/db"},
		},
		"all adds directories to the backups of a label": {
			all: true, services: []string{"a_db data:/data /srv/p:/p skep.backup=@daily"}, want: []string{"volumes/a_db.1: data /srv/p"},
		},
		"writers that share are stored together": {
			all: true, services: []string{"a_app pub:/pub own:/own", "a_job pub:/pub /srv/x:/x", "a_web /srv/x:/x:ro"},
			want: []string{"all/a_app.1: pub own /srv/x"},
		},
		"stacks do not share a repository": {
			all: true, services: []string{"a_app /srv/x:/x", "b_app /srv/x:/x own:/own"}, want: []string{"all/a_app.1: /srv/x", "all/b_app.1: own"},
		},
		"a reader's directory is stored with its writer": {
			all: true, services: []string{"a_nginx /srv/app/up:/up:ro skep.backup=@daily", "b_app db:/db /srv/app:/app"},
			want: []string{"all/b_app.1: db /srv/app /srv/app/up"},
		},
		"a volume that is only read": {all: true, services: []string{"a_x media:/media:ro"}, want: []string{"all/a_x.1: media"}},
		"not data": {
			all: true, services: []string{"a_x /var/run/docker.sock:/s /etc/localtime:/t:ro /proc:/p /mnt/nas:/nas /:/host:ro"},
		},
		"opted out": {
			all: true, services: []string{"a_x x:/x skep.backup=off", "a_y y:/y skep.stay=false"},
			want: []string{"EXCLUDED /x: its service has the label skep.backup=off", "EXCLUDED /y: the label skep.stay=false declares it disposable"},
		},
		"several nodes": {
			all: true, services: []string{"a_x /srv/x:/x @n1 @n2"}, want: []string{"NOT_COVERED /x: the tasks of its service are on several nodes"},
		},
		"an old node keeps the backups of labels": {
			all: true, services: []string{"a_x x:/x /srv/x:/dir @old skep.backup=@daily"},
			want: []string{"volumes/a_x.1: x", "NOT_COVERED /dir: node old runs Skep 1.1.0"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, describe(backups.Take(swarmWith(t, tt.all, tt.services)))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func statusOfAll(service string, good *skepv1.BackupResult, reports ...*skepv1.PlaceReport) *skepv1.BackupStatus {
	return &skepv1.BackupStatus{
		Slot: &skepv1.Slot{Service: service, Slot: 1}, All: true, Target: "nas", Good: good, Last: &skepv1.BackupResult{Places: reports},
	}
}

func TestBackupCountsOnlyForItsPlaces(t *testing.T) {
	good := &skepv1.BackupResult{StartedAt: timestamppb.Now(), Directories: []string{"/srv/old"}}
	inv := backups.Take(swarmWith(t, true, []string{"a_new /srv/old:/old", "a_x /srv/old:/old /srv/new:/new /srv/big:/big"},
		statusOfAll("a_x", good, &skepv1.PlaceReport{Name: "/srv/big", Omission: skepv1.PlaceReport_TOO_LARGE})))
	want := []string{"all/a_x.1: /srv/old /srv/new /srv/big", "NOT_COVERED /big: it has more than 50 GiB, which Skep 1.2 left out"}
	if diff := cmp.Diff(want, describe(inv)); diff != "" {
		t.Fatal(diff)
	}
	for _, p := range inv.Places() {
		if isStored := p.GetBackedUpAt() != nil; isStored != (p.GetPath() == "/old") {
			t.Errorf("%s has a backup: %t", p.GetPath(), isStored)
		}
	}
	slot := inv.Slots()[0]
	for _, order := range slot.Places {
		if order.GetLimited() == (order.GetName() == "/srv/old") {
			t.Errorf("%s is limited: %t", order.GetName(), order.GetLimited())
		}
	}
	if lost := slot.Lost([]*skepv1.PlaceReport{{Name: "/srv/old", Omission: skepv1.PlaceReport_MISSING}}); !strings.Contains(lost, "missing") {
		t.Errorf("a directory that is gone is reported as %q", lost)
	}
}

func TestNestedDirectories(t *testing.T) {
	inv := backups.Take(swarmWith(t, true, []string{
		"a_x /srv/app:/app /srv/app/cache:/cache skep.backup.exclude=/cache", "b_y /srv/app/db/x:/x", "c_z /srv/app/db:/db",
		"e_reader /srv/app:/app:ro", "d_off /srv/app/uploads:/up:ro skep.backup=off",
	}))
	var got []string
	for _, slot := range inv.Slots() {
		for _, o := range slot.Places {
			got = append(got, fmt.Sprintf("%s written=%t within=%s nested=%s", o.GetName(), o.GetWritten(), o.GetWithin(), o.GetNested()))
		}
	}
	want := []string{
		"/srv/app written=true within= nested=[/srv/app/cache /srv/app/db/x /srv/app/db]", "/srv/app/db/x written=true within=/srv/app nested=[]",
		"/srv/app/db written=true within=/srv/app nested=[/srv/app/db/x]",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestFind(t *testing.T) {
	inv := backups.Take(swarmWith(t, true, []string{
		"a_db data:/data skep.backup.dump=dump", "a_app pub:/pub", "a_job pub:/pub /srv/x:/x", "a_tmp tmp:/tmp skep.backup=off",
	}))
	for name, want := range map[string]string{
		"a_db": "volumes/a_db.1", "data": "all/a_db.1", "a_job": "all/a_app.1", "/srv/x": "all/a_app.1", "a_app.1": "all/a_app.1",
	} {
		if slot, err := inv.Find(name); err != nil || slot.Series().Path() != want {
			t.Errorf("%s selects %s, want %s: %v", name, slot.Series().Path(), want, err)
		}
	}
	for _, slot := range inv.Slots() {
		if found, err := inv.Find(slot.Name()); err != nil || found.Series() != slot.Series() {
			t.Errorf("the name %s of %s selects %s: %v", slot.Name(), slot.Series().Path(), found.Series().Path(), err)
		}
	}
	_, err := inv.Find("tmp")
	wantError(t, err, "skep.backup=off")
}

func TestLeftovers(t *testing.T) {
	now, status := time.Now(), statusOfAll("a_gone", &skepv1.BackupResult{Volumes: []string{"data"}})
	s := swarmWith(t, true, []string{"a_renamed data:/data"})
	if backups.IsForgotten(s, status) || !backups.MarkRemoved(s, status, now) || backups.MarkRemoved(s, status, now.Add(time.Hour)) {
		t.Fatalf("the status of a removed service is %v", status)
	}
	s = swarmWith(t, true, []string{"a_renamed data:/data"}, status)
	if early, late := backups.Leftovers(s, now.Add(time.Hour)), backups.Leftovers(s, now.Add(backups.LeftoverAge)); len(early) != 0 || len(late) != 1 {
		t.Errorf("the leftovers are first %v, and then %v", early, late)
	}
	wantError(t, backups.Take(s).CheckUnneeded([]*skepv1.BackupStatus{status}), "the only backups of volume data")
}
