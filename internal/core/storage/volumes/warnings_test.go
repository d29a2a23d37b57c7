package volumes_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestScalingAdviceForProjectVolume: the advice was to label a volume that the compose file does not declare.
func TestScalingAdviceForProjectVolume(t *testing.T) {
	spec := func(replicas uint64, files string) *api.ServiceSpec {
		options := &api.Mount_VolumeOptions{Labels: map[string]string{volumespec.FilesLabel: files}}
		c := &api.ContainerSpec{Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data", VolumeOptions: options}}}
		return &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}},
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
		}
	}
	for files, want := range map[string]string{"": volumes.SharedLabel, volumespec.FilesCopy: "deploy.replicas"} {
		if got := volumes.Warnings(store.Empty(), spec(1, files), spec(3, files)); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("got %q, want advice with %s", got, want)
		}
	}
}
