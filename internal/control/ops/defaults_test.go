package ops

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
)

// TestShownDefaultsChangeNothing: clients read a specification with its defaults, change a label and
// send all of it back. That must replace no task.
func TestShownDefaultsChangeNothing(t *testing.T) {
	stored := &api.ServiceSpec{Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "x"}}}}
	shown := model.Clone(stored)
	insertDefaults(shown, nil)
	if diff := cmp.Diff(specdiff.Normal(stored), specdiff.Normal(shown), protocmp.Transform()); diff != "" {
		t.Errorf("defaults count as changes: %s", diff)
	}
}
