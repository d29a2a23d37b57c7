package health_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumeops"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// TestAdviceOnBackups gives the service web a volume that the removed service old has used before it.
func TestAdviceOnBackups(t *testing.T) {
	status := func(service string, dump bool) *skepv1.BackupStatus {
		return &skepv1.BackupStatus{
			Slot: &skepv1.Slot{Service: service, Slot: 1}, Target: "nas", Schedule: "@daily",
			Good: &skepv1.BackupResult{StartedAt: timestamppb.New(at(0)), Dump: dump},
		}
	}
	const ended = "no longer backed up"
	for name, c := range map[string]struct {
		node, schedule string
		status         *skepv1.BackupStatus
		accepted, lost bool
		awaited        *skepv1.RecoveryPlace
		want, not      string
	}{
		"no backup":   {node: "gone", schedule: "@daily", want: "release web.1`. That leaves volume data on node gone unused. No backup of the data is known", not: "skep volume restore"},
		"own backup":  {node: "gone", schedule: "@daily", status: status("web", false), want: "`skep volume restore web.1`", not: "former"},
		"former name": {node: "gone", schedule: "@daily", status: status("old", false), want: "`skep volume restore old.1`", not: ended},
		"former dump": {
			node: "gone", schedule: "@daily", status: status("old", true),
			want: "`skep volume dump old.1 -o FILE`, then run `skep volume release web.1`", not: ended,
		},
		"dump of a deleted volume": {
			node: "n1", schedule: "@daily", status: status("web", true), lost: true,
			want: "`skep volume dump web.1 -o FILE`, then run `skep volume assign web.1 n1`", not: "skep volume restore",
		},
		"pending recovery": {
			node: "gone", schedule: "@daily", status: status("web", false),
			awaited: &skepv1.RecoveryPlace{Name: "data", NodeId: "gone", Backup: &skepv1.BackupLocator{Snapshot: "aa"}},
			want:    "`skep backup restore --from`", not: "skep volume re",
		},
		"failed recovery": {
			node: "gone", schedule: "@daily", status: status("web", false),
			awaited: &skepv1.RecoveryPlace{Name: "data", NodeId: "gone", Backup: &skepv1.BackupLocator{Snapshot: "aa"}, Error: "damaged"},
			want:    "`skep volume restore web.1`", not: "yet to restore",
		},
		"label removed":         {node: "n1", status: status("web", false), want: ended, not: "skep volume release"},
		"renamed without label": {node: "n1", status: status("old", false), want: "`skep volume dismiss web`", not: "skep volume release"},
		"accepted":              {node: "n1", status: status("old", false), accepted: true, not: ended},
	} {
		w := newWorld(t, func(spec *api.ServiceSpec) {
			spec.Annotations.Labels = map[string]string{volumespec.StayLabel: "true", volumespec.BackupLabel: c.schedule}
			spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
		})
		w.node(0, "n1", func(n *api.Node) { // which can take a restore
			n.Description.Engine = &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: fmt.Sprint(feature.LevelNewest)}}
		})
		tx := store.Begin(w.state, w.state.Index()+1, at(0))
		errs := []error{
			backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas"}),
		}
		var slots []*skepv1.SlotVolumes
		for _, service := range []string{"old", "web"} {
			slots = append(slots, &skepv1.SlotVolumes{Service: service, Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{
				NodeId: c.node, Hostname: c.node, Lost: c.lost, Volumes: []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: "a"}},
			}})
		}
		errs = append(errs, oldslots.Put(tx, slots...))
		if c.status != nil {
			errs = append(errs, backups.Put(tx, rand.Reader, c.status))
		}
		if c.awaited != nil {
			errs = append(errs, recoveries.Put(tx, rand.Reader, &skepv1.Recovery{Places: []*skepv1.RecoveryPlace{c.awaited}}))
		}
		if c.accepted {
			errs = append(errs, backups.AcceptEnd(tx, rand.Reader, &skepv1.Slot{Service: "web", Slot: 1}))
		}
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		w.state = tx.Commit(w.state.Index() + 1)
		overview, text := evaluate(t, w.input(100), at(100)), ""
		for _, p := range append(overview.GetDetails(), overview.GetNotes()...) {
			text += fmt.Sprintln(p.GetText())
		}
		if !strings.Contains(text, c.want) || strings.Contains(text, c.not) {
			t.Errorf("%s: want %q and not %q in:\n%s", name, c.want, c.not, text)
		}
	}
}

// TestNoChoiceDuringRecovery: status advised to use the new server, where the service then started on an empty volume.
func TestNoChoiceDuringRecovery(t *testing.T) {
	w := newWorld(t, func(spec *api.ServiceSpec) {
		spec.Annotations.Labels = map[string]string{volumespec.StayLabel: "true"}
		spec.GetTask().GetContainer().Mounts = []*api.Mount{
			{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}, {Type: api.Mount_VOLUME, Source: "other", Target: "/other"},
		}
	})
	w.node(0, "n1", func(*api.Node) {})
	w.write(func(tx *store.Tx) error {
		slot := func(service, node, volume string) *skepv1.SlotVolumes {
			return &skepv1.SlotVolumes{Service: service, Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{
				NodeId: node, Hostname: node, Volumes: []*skepv1.LocalVolume{{Source: volume, Name: volume, Id: volume}},
			}}
		}
		return oldslots.Put(tx, slot("web", "gone", "data"), slot("old", "n1", "other"))
	})
	w.set(1, w.add(1, 1, "", api.TaskState_RUNNING, api.TaskState_PENDING), api.TaskState_RUNNING, api.TaskState_PENDING, "no suitable node")
	advisesAssignment := func() bool {
		return strings.Contains(evaluate(t, w.input(100), at(100)).String(), "skep volume assign")
	}
	assign := func() error {
		command := volumeops.Command{Tx: store.Begin(w.state, w.state.Index()+1, at(100)), Random: rand.Reader}
		_, err := command.Assign(&skepv1.AssignVolumesRequest{Selector: &skepv1.SlotSelector{Service: "web"}, Node: "n1"})
		return err
	}
	if err := assign(); err != nil || !advisesAssignment() {
		t.Fatalf("without a recovery, the assignment ends with %v, and status advises it: %t", err, advisesAssignment())
	}
	for _, failure := range []string{"", "the target does not respond"} {
		w.write(func(tx *store.Tx) error {
			place := &skepv1.RecoveryPlace{Name: "data", NodeId: "gone", Backup: &skepv1.BackupLocator{Snapshot: "aa"}, Error: failure}
			return recoveries.Put(tx, rand.Reader, &skepv1.Recovery{Places: []*skepv1.RecoveryPlace{place}})
		})
		if err := assign(); !strings.Contains(fmt.Sprint(err), "has yet to restore") || advisesAssignment() {
			t.Errorf("with the failure %q, the assignment ends with %v, and status advises it: %t", failure, err, advisesAssignment())
		}
	}
}

// TestAdviceLeadsToNewestData loses the node of a volume that was moved there from n1 at second 20.
func TestAdviceLeadsToNewestData(t *testing.T) {
	slot := &skepv1.Slot{Service: "web", Slot: 1}
	for name, c := range map[string]struct {
		dumps, lacksVolume bool
		dumpAt, filesAt    int
		want               string
	}{
		"the dumps have ended":         {dumpAt: 30, filesAt: 40, want: "RESTORE REVERT RELEASE"},
		"no backup has followed yet":   {dumpAt: 40, filesAt: 30, want: "DUMP RESTORE REVERT"},
		"newer files beside a dump":    {dumps: true, dumpAt: 30, filesAt: 40, want: "RESTORE DUMP REVERT"},
		"older files beside a dump":    {dumps: true, dumpAt: 30, filesAt: 10, want: "DUMP REVERT RESTORE"},
		"both are older than the move": {dumps: true, dumpAt: 10, filesAt: 5, want: "REVERT DUMP RESTORE"},
		"only the dump has the volume": {dumps: true, lacksVolume: true, dumpAt: 30, filesAt: 40, want: "DUMP REVERT"},
	} {
		w := newWorld(t, func(spec *api.ServiceSpec) {
			spec.Annotations.Labels = map[string]string{volumespec.StayLabel: "true", volumespec.BackupLabel: "@daily"}
			if c.dumps {
				spec.Annotations.Labels[volumespec.BackupDumpLabel] = "pg_dump"
			}
			spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
		})
		w.node(0, "n1", func(n *api.Node) {
			n.Description.Engine = &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: fmt.Sprint(feature.LevelNewest)}}
		})
		dump := &skepv1.BackupResult{StartedAt: timestamppb.New(at(c.dumpAt)), Dump: true}
		files := &skepv1.BackupResult{StartedAt: timestamppb.New(at(c.filesAt)), Volumes: []string{"data"}}
		if c.lacksVolume {
			files.Volumes, files.Directories = nil, []string{"/srv/config"}
		}
		tx := store.Begin(w.state, w.state.Index()+1, at(50))
		err := errors.Join(
			backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", All: true}),
			oldslots.Put(tx, &skepv1.SlotVolumes{Service: "web", Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{
				NodeId: "gone", Hostname: "gone", Volumes: []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: "new"}},
			}}),
			transfers.Put(tx, rand.Reader, &skepv1.VolumeTransfer{
				Id: "move", Kind: skepv1.VolumeTransfer_MOVE, Step: skepv1.VolumeTransfer_DONE, Slots: []*skepv1.Slot{slot}, Retained: true,
				FromNodeId: "n1", From: "n1", ToNodeId: "gone", To: "gone", EndedAt: timestamppb.New(at(20)),
				Volumes: []*skepv1.TransferredVolume{{Name: "data", OldId: "old", NewId: "new"}},
			}),
			backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: slot, Target: "nas", Good: dump}),
			backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: slot, Target: "nas", Good: files, All: true}),
		)
		if err != nil {
			t.Fatal(err)
		}
		w.state = tx.Commit(w.state.Index() + 1)
		var got []string
		for _, p := range evaluate(t, w.input(100), at(100)).GetDetails() {
			for _, part := range append(p.GetConsequences(), p) {
				for _, r := range part.GetRemedies() {
					if action := r.GetSteps()[0].GetAction(); action != skepv1.RemedyStep_REJOIN_NODE {
						got = append(got, action.String())
					}
				}
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the remedies are %v, want %s", name, got, c.want)
		}
	}
}
