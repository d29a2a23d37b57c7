package model

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
)

func TestFormerMounts(t *testing.T) {
	for _, c := range []struct {
		name  string
		tasks []string // the mounts of successive tasks, as SOURCE:TARGET
		want  map[string]string
	}{
		{"unchanged", []string{"v:/data", "v:/data/"}, nil},
		{"moved", []string{"v:/data", "v:/date"}, map[string]string{"/data": "v"}},
		{"moved and restarted", []string{"v:/data", "v:/date", "v:/date"}, map[string]string{"/data": "v"}},
		{"moved twice", []string{"v:/data", "v:/a", "v:/b"}, map[string]string{"/data": "v", "/a": "v"}},
		{"moved to the parent", []string{"v:/pg/data", "v:/pg"}, nil},
		{"moved to a prefix", []string{"v:/data", "v:/dat"}, map[string]string{"/data": "v"}},
		{"rolled back", []string{"v:/data", "v:/tmp", "v:/data"}, nil},
		{"replaced by an anonymous volume", []string{"v:/data", "v:/date", "v:/date :/data"}, nil},
		{"the only volume dropped", []string{"v:/data", ""}, map[string]string{"/data": "v"}},
		{"one of two dropped", []string{"v:/data c:/cache", "v:/data"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			var last *api.Task
			for _, mounts := range c.tasks {
				spec := new(api.ContainerSpec)
				for m := range strings.FieldsSeq(mounts) {
					source, target, _ := strings.Cut(m, ":")
					spec.Mounts = append(spec.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: target})
				}
				task := &api.Task{Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: spec}}}
				SetFormerMounts(task, last)
				last = task
			}
			if diff := cmp.Diff(c.want, FormerMounts(last)); diff != "" {
				t.Error(diff)
			}
		})
	}
}
