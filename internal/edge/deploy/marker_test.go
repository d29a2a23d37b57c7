package deploy

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/workload"
)

// A stack that is edited in the web UI keeps its order, although Docker's API returns stop-first for none.
func TestUnmarked(t *testing.T) {
	for _, tt := range []struct {
		label  string
		update *swarm.UpdateConfig
		want   bool
	}{
		{"1.2", &swarm.UpdateConfig{Order: swarm.UpdateOrderStopFirst}, false},
		{"1.2,stop-first", &swarm.UpdateConfig{Order: swarm.UpdateOrderStopFirst}, true},
		{"1.2,stop-first", nil, true},
	} {
		got := Unmarked(swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: map[string]string{workload.DefaultsLabel: tt.label}}, UpdateConfig: tt.update})
		if stops := stopsFirst(got.UpdateConfig) || stopsFirst(got.RollbackConfig); stops != tt.want || len(got.Labels) > 0 {
			t.Errorf("with the label %s and %v, stop-first is %t, and the labels are %v", tt.label, tt.update, stops, got.Labels)
		}
	}
}
