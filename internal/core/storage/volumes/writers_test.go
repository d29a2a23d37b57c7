package volumes_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

func TestDuplicated(t *testing.T) {
	spec := func(image, volume string) *api.ServiceSpec {
		c := &api.ContainerSpec{Image: image, Mounts: []*api.Mount{
			{Type: api.Mount_VOLUME, Source: volume, Target: "/data"},
			{Type: api.Mount_BIND, Source: "/dumps", Target: "/dumps"},
		}}
		return &api.ServiceSpec{Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}}}
	}
	for name, c := range map[string]struct {
		existing, added *api.ServiceSpec
		want            string
	}{
		"another tag":          {spec("db:1", "data"), spec("db:2", "data"), "data"},
		"another program":      {spec("db:1", "data"), spec("backup:1", "data"), ""},
		"another volume":       {spec("db:1", "data"), spec("db:1", "other"), ""},
		"a volume per service": {spec("db:1", "{{.Service.Name}}"), spec("db:1", "{{.Service.Name}}"), ""},
	} {
		if got := volumes.Duplicated(c.existing, c.added); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// TestCommonMountIgnoresSpelling: the task of a renamed service did not wait for the old one if a path had gained a slash.
func TestCommonMountIgnoresSpelling(t *testing.T) {
	task := func(source, target string) *api.TaskSpec {
		c := &api.ContainerSpec{Mounts: []*api.Mount{{Type: api.Mount_BIND, Source: source, Target: target}}}
		return &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}}
	}
	if got := volumes.CommonMount(task("/srv/db", "/data"), task("/srv/db/", "/data/")); got != "/srv/db" {
		t.Errorf("got %q", got)
	}
}
