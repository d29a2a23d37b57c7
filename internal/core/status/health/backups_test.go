package health_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

func TestBackupProblems(t *testing.T) {
	const day = 24 * 60 * 60
	result := func(second int, failure, warning string) *skepv1.BackupResult {
		stamp := timestamppb.New(at(second))
		return &skepv1.BackupResult{Number: 2, StartedAt: stamp, EndedAt: stamp, Snapshot: "4f2a91c7ff", Error: failure, Warning: warning}
	}
	old, recent := result(0, "", ""), result(10*day, "", "")
	for name, tt := range map[string]struct {
		last, good, test *skepv1.BackupResult
		swarm            string
		edit             func(*skepv1.BackupStatus)
		mount            *api.Mount
		note, nodeDown   bool
		code, text       string
	}{
		"healthy": {last: recent, good: recent, test: recent},
		"failed": {
			last: result(10*day, "the dump command exited with status 1: private", ""), good: old, test: recent,
			code: "backup-failed", text: "the last backup of web.1 failed: the dump command exited with status 1",
		},
		"late": {last: old, good: old, test: recent, code: "backup-late", text: "node n1 must be reachable"},
		"late on a lost node": {
			last: old, good: old, test: recent, nodeDown: true, code: "node-down", text: "web.1 has had no backup since",
		},
		"shrunk":   {last: result(10*day, "", "it is small"), good: recent, test: recent, code: "backup-not-pruned", text: "but it is small"},
		"damaged":  {last: recent, good: recent, test: result(10*day, "damaged", ""), code: "backup-test-failed", text: "backup 4f2a91c7 of web.1"},
		"untested": {last: recent, good: recent, test: old, code: "backup-untested", text: "more than a day late"},
		"skipped": {
			last: recent, good: recent, test: &skepv1.BackupResult{Skipped: true, Error: "the command did not run"},
			code: "backup-untested", text: "has not passed: the command did not run",
		},
		"missing": {
			last: recent, good: recent, test: recent, edit: func(s *skepv1.BackupStatus) { s.Missing = old },
			code: "backup-missing", text: "no longer holds backup 4f2a91c7",
		},
		"unreadable": {
			last: recent, good: recent, test: recent, code: "backup-unreadable", text: "refused",
			edit: func(s *skepv1.BackupStatus) { s.LastCheck = &skepv1.BackupResult{Error: "refused", Failures: 3} },
		},
		"options on the node": {
			last: recent, good: recent, test: recent, mount: &api.Mount{Type: api.Mount_VOLUME, Source: "nfs", Target: "/nfs"},
			code: "backup-incomplete", text: "volume nfs of service web is not backed up",
		},
		"declared driver": {
			last: recent, good: recent, test: recent, note: true, code: problemcode.NotBackedUp, text: "volume nfs of service web is not backed up",
			mount: &api.Mount{
				Type: api.Mount_VOLUME, Source: "nfs", Target: "/nfs", VolumeOptions: &api.Mount_VolumeOptions{DriverConfig: &api.Driver{Name: "nfs"}},
			},
		},
		"new volume": {
			last: recent, good: &skepv1.BackupResult{StartedAt: recent.GetStartedAt(), Volumes: []string{"former"}}, test: recent,
			note: true, code: "backup-omits-volume", text: "volume data of web.1 is in no backup yet",
		},
		"long pause": {
			last: recent, good: &skepv1.BackupResult{StartedAt: recent.GetStartedAt(), PausedMillis: 75000}, test: recent,
			note: true, code: "backup-long-pause", text: "paused web.1 for 1m15s",
		},
		"swarm": {last: recent, good: recent, test: recent, swarm: "full", code: "backup-failed", text: "own backup on target nas: full"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, func(spec *api.ServiceSpec) {
				spec.Annotations.Labels = map[string]string{volumespec.StayLabel: "true", volumespec.BackupLabel: "0 3 * * *"}
				spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
				if c := spec.GetTask().GetContainer(); tt.mount != nil {
					c.Mounts = append(c.Mounts, tt.mount)
				}
			})
			w.node(0, "n1", func(n *api.Node) {
				n.Description.Engine.Plugins = []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}
				n.Description.Engine.Labels[feature.LevelLabel] = fmt.Sprint(feature.LevelNewest)
			})
			w.add(0, 1, "n1", api.TaskState_RUNNING, api.TaskState_RUNNING)
			status := &skepv1.BackupStatus{
				Slot: &skepv1.Slot{Service: "web", Slot: 1}, Target: "nas", Since: old.GetStartedAt(), Last: tt.last, Good: tt.good, LastTest: tt.test,
			}
			if tt.edit != nil {
				tt.edit(status)
			}
			tx := store.Begin(w.state, w.state.Index()+1, at(0))
			if err := errors.Join(
				oldslots.Put(tx, &skepv1.SlotVolumes{Service: "web", Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{
					NodeId: "n1", Hostname: "n1", Volumes: []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: "a"}},
				}}),
				backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Swarm: true, SwarmCopy: result(10*day, tt.swarm, "")}),
				backups.Put(tx, rand.Reader, status),
				// A replica that the service no longer has is never reported.
				oldslots.Put(tx, &skepv1.SlotVolumes{Service: "web", Slot: 9, Stay: true, Current: &skepv1.VolumeCopy{
					NodeId: "n1", Hostname: "n1", Volumes: []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: "a"}},
				}}),
				backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: &skepv1.Slot{Service: "web", Slot: 9}, Target: "nas", Since: old.GetStartedAt()}),
			); err != nil {
				t.Fatal(err)
			}
			w.state = tx.Commit(w.state.Index() + 1)
			if tt.nodeDown {
				w.node(1, "n1", inState(api.NodeStatus_DOWN))
			}
			overview := evaluate(w.T, w.input(10*day), at(10*day))
			problems := overview.GetDetails()
			if tt.note {
				problems = append(problems, slices.DeleteFunc(overview.GetNotes(), func(p *skepv1.Problem) bool {
					return !strings.HasPrefix(p.GetCode(), "backup-") && p.GetCode() != problemcode.NotBackedUp
				})...)
			}
			if tt.code == "" && len(problems) == 0 {
				return
			}
			if len(problems) != 1 || problems[0].GetCode() != tt.code || !strings.Contains(problems[0].GetText(), tt.text) ||
				strings.Contains(problems[0].GetText(), "private") {
				t.Errorf("problems %v, want %s: %s", problems, tt.code, tt.text)
			}
		})
	}
}
