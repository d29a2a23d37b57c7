package imagecopies

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

func TestDecide(t *testing.T) {
	now := time.Unix(1e9, 0)
	long, soon := now.Add(-time.Hour), now.Add(-time.Second)
	nodes := []Node{
		{ID: "a", Platform: "linux/x86_64", Active: true, Copies: 1},
		{ID: "b", Platform: "linux/x86_64", Active: true, Copies: 1},
		{ID: "c", Platform: "linux/x86_64", Active: true},
		{ID: "d", Platform: "linux/x86_64"},
		{ID: "e", Platform: "linux/aarch64", Active: true},
	}
	for name, c := range map[string]struct {
		image Image
		nodes []Node
		want  Plan
	}{
		"on two nodes":             {Image{Used: true, Have: []string{"a", "b"}, Since: long}, nodes, Plan{}},
		"on one node":              {Image{Used: true, Have: []string{"a"}, Since: long}, nodes, Plan{Copy: []Transfer{{NodeID: "c"}}}},
		"a task brings it":         {Image{Used: true, Have: []string{"a"}, Coming: 1, Since: long}, nodes, Plan{}},
		"on one node for a moment": {Image{Used: true, Have: []string{"a"}, Since: soon}, nodes, Plan{Wake: soon.Add(settle)}},
		"the best node failed": {
			Image{Used: true, Have: []string{"a"}, Not: []string{"c"}, Since: long}, nodes, Plan{Copy: []Transfer{{NodeID: "b"}}},
		},
		"others take no tasks": {
			Image{Used: true, Have: []string{"a"}, Since: long}, []Node{nodes[0], nodes[3]}, Plan{Copy: []Transfer{{NodeID: "d"}}},
		},
		"others have another kind":   {Image{Used: true, Have: []string{"a"}, Since: long}, []Node{nodes[0], nodes[4]}, Plan{}},
		"on no node that is up":      {Image{Used: true, Since: long}, nodes, Plan{}},
		"no service needs it":        {Image{Have: []string{"a"}, Since: long}, nodes, Plan{Forget: []string{""}}},
		"no service needs it so far": {Image{Have: []string{"a"}, Since: soon}, nodes, Plan{Wake: soon.Add(forget)}},
	} {
		if d := cmp.Diff(c.want, Decide(View{Images: []Image{c.image}, Nodes: c.nodes}, now)); d != "" {
			t.Errorf("%s: %s", name, d)
		}
	}
	// Several images that one node had go to different ones.
	all := []Image{{Digest: "1", Used: true, Have: []string{"a"}, Since: long}, {Digest: "2", Used: true, Have: []string{"a"}, Since: long}}
	want := []Transfer{{"1", "", "b"}, {"2", "", "c"}}
	nodes[1].Copies = 0
	if d := cmp.Diff(want, Decide(View{Images: all, Nodes: nodes}, now).Copy); d != "" {
		t.Error(d)
	}
}

// TestNeeds: a task needs the image that its container is made of, and those whose files it mounts.
func TestNeeds(t *testing.T) {
	const own, mounted = "sha256:aa", "sha256:bb"
	task := &api.Task{Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
		Image: "app:1@" + own,
		Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: "assets:1@" + mounted, VolumeOptions: &api.Mount_VolumeOptions{
			DriverConfig: &api.Driver{Name: imagespec.ImageVolumes},
		}}},
	}}}}
	if !Needs(task, own) || !Needs(task, mounted) || Needs(task, "sha256:cc") {
		t.Error("needs the wrong images")
	}
}
