package health_test

import (
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestFullVolumeDisk(t *testing.T) {
	w := newWorld(t, nil)
	id := w.add(0, 1, "n1", running, running)
	w.observer.Report("n1", &skepv1.NodeReport{Tasks: []*skepv1.TaskFault{
		{TaskId: id, Kind: skepv1.TaskFault_KIND_VOLUME_FULL, Detail: "little space is left on the disk of volume data"},
	}}, at(1))
	w.want(2, health.Healthy, "volume-disk-full: service web: on node n1, little space is left on the disk of volume data")
}
