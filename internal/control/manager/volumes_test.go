package manager

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// The record of a one-off command ends with it, unless it is the only record of a volume.
func TestRecordOfRemovedCommand(t *testing.T) {
	run(t, 1, func(s *swarm) {
		s.lead()
		slot := func(service, volume string) *skepv1.SlotVolumes {
			current := &skepv1.VolumeCopy{NodeId: nodeID(0), Volumes: []*skepv1.LocalVolume{{Name: volume}}}
			return &skepv1.SlotVolumes{Service: service, Current: current}
		}
		s.update(func(tx *store.Tx) error {
			return oldslots.Put(tx, slot("db", "data"), slot("db-run-a", "data"), slot("db-run-b", "other"))
		})
		for _, name := range []string{"db-run-b", "db-run-a"} {
			command := service(0, "image")
			command.Id, command.Spec.Annotations = name, &api.Annotations{Name: name, Labels: map[string]string{workload.RunLabel: "db"}}
			s.create(command)
			time.Sleep(time.Second)
			s.update(func(tx *store.Tx) error { return tx.Remove(model.Services, name) })
		}
		s.within(10*time.Second, func(snap *store.Snapshot) string {
			var names []string
			for _, r := range volumes.List(snap, "") {
				names = append(names, r.GetService())
			}
			if got := strings.Join(names, " "); got != "db db-run-b" {
				return "the records are: " + got
			}
			return ""
		})
	})
}
