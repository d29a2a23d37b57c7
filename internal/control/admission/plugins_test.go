package admission

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

func TestValidatePlugin(t *testing.T) {
	for want, edit := range map[string]func(*api.ServiceSpec){
		"":                     func(*api.ServiceSpec) {},
		"must use global mode": func(s *api.ServiceSpec) { s.Mode = &api.ServiceSpec_Replicated{Replicated: new(api.ReplicatedService)} },
		"cannot have networks": func(s *api.ServiceSpec) { s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "n"}} },
		"cannot have limits": func(s *api.ServiceSpec) {
			s.Task.Resources = &api.ResourceRequirements{Limits: &api.Resources{MemoryBytes: 1 << 30}}
		},
		"invalid plugin name": func(s *api.ServiceSpec) {
			s.Task.Runtime = &api.TaskSpec_Container{Container: (&imagespec.Plugin{Remote: "a/b", Name: "Not Valid"}).Container()}
		},
	} {
		spec := &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "p"}, Mode: &api.ServiceSpec_Global{Global: new(api.GlobalService)},
			Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: (&imagespec.Plugin{Remote: "a/b"}).Container()}},
		}
		edit(spec)
		if err := ValidateService(spec); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
