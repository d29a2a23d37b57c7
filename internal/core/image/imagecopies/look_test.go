package imagecopies

import (
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestImageOfTaskIsUsed: no spec or revision refers to the image any longer.
func TestImageOfTaskIsUsed(t *testing.T) {
	for name, c := range map[string]struct {
		service string
		desired api.TaskState
		used    bool
	}{
		"meant to run":      {"job", api.TaskState_COMPLETE, true},
		"stopping":          {"job", api.TaskState_SHUTDOWN, false},
		"a removed service": {"removed", api.TaskState_RUNNING, false},
	} {
		tx := store.Begin(store.Empty(), 1, time.Unix(5, 0))
		if err := errors.Join(Keep(tx, rand.Reader, "sha256:1", "app", "n1"),
			tx.Create(&api.Service{Id: "job", Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: "job"}}}),
			tx.Create(&api.Task{
				Id: "t1", ServiceId: c.service, DesiredState: c.desired, Status: &api.TaskStatus{State: api.TaskState_PENDING},
				Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "app@sha256:1"}}},
			})); err != nil {
			t.Fatal(err)
		}
		if images := Look(tx.Commit(1), new(history.Images)).Images; len(images) != 1 || images[0].Used != c.used {
			t.Errorf("%s: got %v, want used: %t", name, images, c.used)
		}
	}
}
