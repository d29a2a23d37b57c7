package health_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/health"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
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
		code, text       string
	}{
		"healthy": {last: recent, good: recent, test: recent},
		"failed": {
			last: result(10*day, "the dump command exited with status 1: private", ""), good: old, test: recent,
			code: "backup-failed", text: "the last backup of web.1 failed: the dump command exited with status 1",
		},
		"late":     {last: old, good: old, test: recent, code: "backup-late", text: "node n1 must be reachable"},
		"shrunk":   {last: result(10*day, "", "it is small"), good: recent, test: recent, code: "backup-not-pruned", text: "but it is small"},
		"damaged":  {last: recent, good: recent, test: result(10*day, "damaged", ""), code: "backup-test-failed", text: "backup 4f2a91c7 of web.1"},
		"untested": {last: recent, good: recent, test: old, code: "backup-untested", text: "more than a day late"},
		"swarm":    {last: recent, good: recent, test: recent, swarm: "full", code: "backup-failed", text: "own backup on target nas: full"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, func(spec *api.ServiceSpec) {
				spec.Annotations.Labels = map[string]string{model.StayLabel: "true", model.BackupLabel: "0 3 * * *"}
				spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
			})
			w.add(0, 1, "n1", api.TaskState_RUNNING, api.TaskState_RUNNING)
			tx := store.Begin(w.state, w.state.Index()+1, at(0))
			if err := errors.Join(
				tx.RaiseLevel(rand.Reader, model.LevelStorage, ""),
				volumes.Put(tx, rand.Reader, &skepv1.SlotVolumes{Service: "web", Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{
					NodeId: "n1", Hostname: "n1", Volumes: []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: "a"}},
				}}),
				backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Swarm: true, SwarmCopy: result(10*day, tt.swarm, "")}),
				backups.Put(tx, rand.Reader, &skepv1.BackupStatus{
					Slot: &skepv1.Slot{Service: "web", Slot: 1}, Target: "nas", Since: old.GetStartedAt(), Last: tt.last, Good: tt.good, LastTest: tt.test,
				}),
			); err != nil {
				t.Fatal(err)
			}
			w.state = tx.Commit(w.state.Index() + 1)
			problems := health.Evaluate(w.input(10*day), at(10*day)).GetDetails()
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
