package admissionrules_test

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
)

func TestConfined(t *testing.T) {
	rules := admissionrules.Set{Admission: &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{
		{Rule: "no-bind-mounts", Values: []string{"/srv/shop/inner", "/srv/shop"}, Except: []string{"monitoring"}},
	}}}
	spec := &api.ContainerSpec{Mounts: []*api.Mount{
		{Type: api.Mount_BIND, Source: "/srv/shop/inner/x"},
		{Type: api.Mount_BIND, Source: "/srv/shopping"}, // from before the rule
		{Type: api.Mount_VOLUME, Source: "data"},
		{Type: api.Mount_VOLUME, Source: "disk", VolumeOptions: &api.Mount_VolumeOptions{
			DriverConfig: &api.Driver{Options: map[string]string{"o": "bind", "device": "/srv/shop/link/.."}},
		}},
	}}
	for service, want := range map[string][]string{"web": {"/srv/shop", "", "", "/srv/shop"}, "monitoring": nil} {
		task := &api.Task{
			ServiceAnnotations: &api.Annotations{Name: service}, Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: spec}},
		}
		if got := rules.Confined(task); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", service, got, want)
		}
	}
}
