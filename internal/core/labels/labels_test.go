package labels_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// annotated returns the annotations of an object "db" with labels given as KEY=VALUE.
func annotated(pairs ...string) *api.Annotations {
	a := &api.Annotations{Name: "db", Labels: map[string]string{}}
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		a.Labels[key] = value
	}
	return a
}

func TestNewBadValues(t *testing.T) {
	for _, tt := range []struct {
		on           labels.Object
		old, updated *api.Annotations
		want         []string
	}{
		{labels.Service, nil, annotated("skep.fence=true", "skep.stay=false", "skep.unknown=x", "skep.closed=x", "other=x"), nil},
		{
			labels.Service, nil, annotated("skep.fence=yes", "skep.stay=", "skep.shm-size=much"),
			[]string{"skep.fence", "skep.shm-size", "skep.stay"},
		},
		{labels.Service, annotated("skep.fence=yes"), annotated("skep.fence=yes", "skep.stay=true"), nil},
		{labels.Service, annotated("skep.fence=yes"), annotated("skep.fence=on"), []string{"skep.fence"}},
		{labels.Service, annotated("skep.fence=true"), annotated("skep.fence=True"), []string{"skep.fence"}},
		{labels.Network, nil, annotated("skep.shared=1", "skep.mesh.source=keep"), []string{"skep.shared"}},
		{labels.Swarm, nil, annotated("skep.encrypt=true"), []string{"skep.encrypt"}},
	} {
		var got []string
		for _, b := range labels.NewBadValues(tt.on, tt.old, tt.updated) {
			got = append(got, b.Key)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s from %v to %v: got %v, want %v", tt.on, tt.old.GetLabels(), tt.updated.GetLabels(), got, tt.want)
		}
	}
}

func TestServiceWarnings(t *testing.T) {
	spec := &api.ServiceSpec{
		Annotations: annotated("Skep.Fence=true", "skep.closed=true", "skep.fence=yes", "skep.level=9", "skep.outwards=none", "skep.stay=true",
			"skep.zzzzzz=1", "skeptic=1"),
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Labels: annotated("skep.fenced=true", "skep.stay=true").GetLabels(),
		}}},
	}
	want := []string{
		"service db: label Skep.Fence is unknown and has no effect: did you mean skep.fence?",
		"service db: label skep.closed has no effect on a service: put it on the network",
		"service db: label skep.level is set by Skep itself and has no effect here: remove it",
		"service db: label skep.outwards is unknown and has no effect: did you mean skep.outward?",
		"service db: label skep.zzzzzz is unknown and has no effect: see docs/reference/labels.md for all labels",
		"service db: label skep.fenced is unknown and has no effect: did you mean skep.fence, on the service (--label, " +
			"in compose files deploy.labels)?",
		"service db: label skep.stay is on its containers, where it has no effect: put it on the service (--label, " +
			"in compose files deploy.labels)",
		"service db: label skep.fence=yes must be true or false",
	}
	if d := cmp.Diff(want, labels.ServiceWarnings(spec)); d != "" {
		t.Error(d)
	}
}

func TestEveryOptionIsDeclared(t *testing.T) {
	declared := map[string]string{}
	for _, l := range labels.All() {
		if _, twice := declared[l.Key]; twice {
			t.Errorf("%s is declared twice", l.Key)
		}
		declared[l.Key] = ""
	}
	if d := cmp.Diff(containeropt.AllOptionLabels(), containeropt.OptionLabels(declared)); d != "" {
		t.Error(d)
	}
}

// The tables of the reference have a row for each declaration, and no others.
func TestReference(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/labels.md")
	if err != nil {
		t.Fatal(err)
	}
	var want, got []string
	for _, l := range labels.All() {
		var on []string
		for _, o := range l.On {
			on = append(on, string(o))
		}
		key, values := l.Key, l.Values
		if strings.HasSuffix(key, ".") {
			key += "NAME"
		}
		if values == "" {
			values = "set by Skep"
		}
		want = append(want, "| `"+key+"` | "+strings.Join(on, ", ")+" | "+values)
	}
	for line := range strings.Lines(string(page)) {
		if cells := strings.Split(line, " | "); strings.HasPrefix(line, "| `skep.") && len(cells) == 4 {
			got = append(got, strings.Join(cells[:3], " | "))
		}
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}
