package dockerapi

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestDebugContainerNeedsCurrentNode(t *testing.T) {
	for level, want := range map[feature.Level]string{feature.LevelPrevious: "node w1 runs ", feature.LevelNewest: "<nil>"} {
		state := replica.NewMemory(store.Empty())
		if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
			return errors.Join(
				tx.Create(&api.Node{Id: "n", Description: &api.NodeDescription{
					Hostname: "w1", Engine: &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: fmt.Sprint(level)}},
				}}),
				tx.Create(&api.Task{Id: "t", NodeId: "n", Status: &api.TaskStatus{
					RuntimeStatus: &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: "c"}},
				}}))
		}); err != nil {
			t.Fatal(err)
		}
		if _, err := debugTarget(t.Context(), state.View(), "c", ""); !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}
