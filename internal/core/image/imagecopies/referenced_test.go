package imagecopies_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestReferenced(t *testing.T) {
	pinned, other := "sha256:"+strings.Repeat("1", 64), "sha256:"+strings.Repeat("2", 64)
	spec := func(image string) *api.ServiceSpec {
		return &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"},
			Task:        &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: image}}},
		}
	}
	tx := store.Begin(store.Empty(), 1, time.Unix(1, 0))
	if err := tx.Create(&api.Service{Id: "s", Spec: spec("web:2@" + pinned), PreviousSpec: spec("docker.io/library/old")}); err != nil {
		t.Fatal(err)
	}
	got := imagecopies.Referenced(tx.Commit(1), []string{pinned, other, "web:2", "old:latest", "old:1"})
	if want := []string{pinned, "old:latest"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
