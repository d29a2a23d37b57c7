package jobs_test

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestCommandGetsClusterVolumeOfOnlyReplica(t *testing.T) {
	volume := func(name, slot string) *api.Volume {
		return &api.Volume{Id: name, Spec: &api.VolumeSpec{
			Group: "disks", Annotations: &api.Annotations{Name: name, Indices: []*api.IndexEntry{{Key: "skep.slot", Val: slot}}},
		}}
	}
	service := fixture.Service("s1", "db", fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_CLUSTER, Source: "group:disks", Target: "/data"}}
	}))
	state := fixture.NewState(t, fixture.Cluster(), service, volume("stale", "db.1"), volume("used", "db.2"),
		fixture.Task("t2", "s1", 2, api.TaskState_RUNNING, api.TaskState_RUNNING))
	spec, err := jobs.CommandSpec(state.View(), service, &skepv1.RunCommandRequest{Command: []string{"migrate"}}, "x")
	if err != nil {
		t.Fatal(err)
	}
	if source := spec.GetTask().GetContainer().GetMounts()[0].GetSource(); source != "used" {
		t.Errorf("the command mounts %s", source)
	}
}

func TestCommandKeepsSecretVariables(t *testing.T) {
	service := fixture.Service("s1", "db", fixture.WithLabel(secretenv.Label, "PASSWORD=key"))
	state := fixture.NewState(t, fixture.Cluster(), service)
	spec, err := jobs.CommandSpec(state.View(), service, &skepv1.RunCommandRequest{Command: []string{"migrate"}}, "x")
	if labels := spec.GetAnnotations().GetLabels(); err != nil || labels[secretenv.Label] != "PASSWORD=key" {
		t.Errorf("the command has the labels %v, %v", labels, err)
	}
}

func TestCommandOverridesVariables(t *testing.T) {
	service := fixture.Service("s1", "db", fixture.WithContainer(func(c *api.ContainerSpec) { c.Env = []string{"A=1", "AB=2"} }))
	req := &skepv1.RunCommandRequest{Command: []string{"env"}, Env: []string{"A={{.x}}"}}
	spec, err := jobs.CommandSpec(fixture.NewState(t, fixture.Cluster(), service).View(), service, req, "x")
	if err != nil {
		t.Fatal(err)
	}
	expanded, err := lifecycle.Expand(&api.Task{Spec: spec.GetTask()}, lifecycle.TemplateNode{})
	if got := expanded.GetEnv(); err != nil || !slices.Equal(got, []string{"AB=2", "A={{.x}}"}) {
		t.Errorf("the command gets %q, %v", got, err)
	}
}
