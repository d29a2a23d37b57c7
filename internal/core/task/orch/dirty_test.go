package orch

import (
	"testing"

	"github.com/skep-dev/skep/api"
)

//nolint:staticcheck // the deprecated field is under test
func TestDeprecatedNetworks(t *testing.T) {
	on := func(id string) []*api.NetworkAttachmentConfig {
		return []*api.NetworkAttachmentConfig{{Target: id, Aliases: []string{"web"}}}
	}
	service := &api.Service{Spec: &api.ServiceSpec{Task: &api.TaskSpec{}, Networks: on("a")}}
	stored := &api.Task{Spec: &api.TaskSpec{}, Networks: []*api.NetworkAttachment{
		{Network: &api.Network{Id: "mesh", Spec: &api.NetworkSpec{Ingress: true}}},
		{Network: &api.Network{Id: "a"}, Aliases: []string{"web"}},
	}}
	fresh, heir := NewTask(service, nil, 1, "", api.TaskState_RUNNING, "t", start()), new(api.Task)
	inherit(heir, &item{Task: stored})
	for name, tt := range map[string]struct {
		spec  *api.ServiceSpec
		dirty bool
	}{
		"unchanged":             {spec: service.GetSpec()},
		"moved to the template": {spec: &api.ServiceSpec{Task: &api.TaskSpec{Networks: on("a")}}},
		"changed":               {&api.ServiceSpec{Task: &api.TaskSpec{}, Networks: on("b")}, true},
		"removed":               {&api.ServiceSpec{Task: &api.TaskSpec{}}, true},
	} {
		if Outdates(service.GetSpec(), tt.spec) != tt.dirty || SameTemplate(service.GetSpec(), tt.spec) == tt.dirty {
			t.Errorf("%s: want a new revision: %v", name, tt.dirty)
		}
		for which, task := range map[string]*api.Task{"a new task": fresh, "a task of an earlier version": stored, "its replacement": heir} {
			if got := Dirty(&api.Service{Spec: tt.spec}, task, nil); got != tt.dirty {
				t.Errorf("%s: %s is dirty: %v", name, which, got)
			}
		}
	}
}
