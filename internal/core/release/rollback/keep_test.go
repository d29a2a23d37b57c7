package rollback

import (
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestHasMount(t *testing.T) {
	volume := func(source, subpath, target string) *api.Mount {
		return &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: target, VolumeOptions: &api.Mount_VolumeOptions{Subpath: subpath}}
	}
	state := volume("data", "state", "/app/state")
	for other, want := range map[*api.Mount]bool{
		volume("data", "state", "/app/state/"): true,
		volume("data", "", "/app"):             true,
		volume("data", "", "/app/state"):       false,
		volume("data", "state", "/srv"):        false,
		volume("data", "sta", "/app/sta"):      false,
		volume("data2", "", "/app"):            false,
	} {
		spec := &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Mounts: []*api.Mount{other}}}}
		if got := hasMount(spec, state); got != want {
			t.Errorf("%v: got %t", other, got)
		}
	}
}
