package volumespec

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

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
		{"moved to the parent", []string{"v:/pg/data", "v:/pg"}, map[string]string{"/pg/data": "v"}},
		{"a wrong path repeated", []string{"v:/data", "v:/a", "v:/b", "v:/data", "v:/a"}, map[string]string{"/data": "v", "/b": "v"}},
		{"a tmpfs above", []string{"v:/run/data", "v:/data :/run"}, nil},
		{"moved to a prefix", []string{"v:/data", "v:/dat"}, map[string]string{"/data": "v"}},
		{"rolled back", []string{"v:/data", "v:/date", "v:/data"}, map[string]string{"/date": "v"}},
		{"replaced by an anonymous volume", []string{"v:/data", "v:/date", "v:/date :/data"}, nil},
		{"the only volume dropped", []string{"v:/data", ""}, map[string]string{"/data": "v"}},
		{"one of two dropped", []string{"v:/data c:/cache", "v:/data"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got map[string]string
			for target, m := range FormerMounts(lastOfTasks(c.tasks...)) {
				if got == nil {
					got = map[string]string{}
				}
				got[target] = m.Source
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestFormerMountSince(t *testing.T) {
	for _, c := range []struct {
		tasks []string
		want  time.Time
	}{
		{[]string{"v:/data", "v:/a"}, time.Time{}},
		{[]string{"v:/data", "v:/a", "v:/a", "v:/a"}, time.Unix(1, 0)},
		{[]string{"v:/data", "v:/a", "v:/a", "v:/b"}, time.Time{}},
	} {
		if got := FormerMounts(lastOfTasks(c.tasks...))["/data"].Since; !got.Equal(c.want) {
			t.Errorf("%q: got %v, want %v", c.tasks, got, c.want)
		}
	}
}

// lastOfTasks creates tasks with the given mounts, of which the Nth has been running since second N.
func lastOfTasks(mounts ...string) (last *api.Task) {
	for n, list := range mounts {
		spec := new(api.ContainerSpec)
		for m := range strings.FieldsSeq(list) {
			source, target, _ := strings.Cut(m, ":")
			spec.Mounts = append(spec.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: target})
		}
		task := &api.Task{
			NodeId: "n1",
			Spec:   &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: spec}},
			Status: &api.TaskStatus{State: api.TaskState_RUNNING, Timestamp: timestamppb.New(time.Unix(int64(n), 0))},
		}
		SetFormerMounts(task, last)
		last = task
	}
	return last
}
