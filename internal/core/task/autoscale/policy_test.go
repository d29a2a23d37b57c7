package autoscale_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

func TestParse(t *testing.T) {
	for value, want := range map[string]autoscale.Policy{
		"2..10, cpus=0.5":             {Min: 2, Max: 10, CPUs: 0.5},
		"0..4,requests=20 , cpus = 2": {Max: 4, CPUs: 2, Requests: 20},
		"3..3":                        {Min: 3, Max: 3},
		"0..1":                        {Max: 1},
	} {
		if got, err := autoscale.Parse(value); err != nil || got != want {
			t.Errorf("%s: %+v, %v", value, got, err)
		}
	}
	for value, want := range map[string]string{
		"2-10, cpus=1":         `"2-10" is not a range`,
		"5..2, cpus=1":         "the minimum 5 is above the maximum 2",
		"1..1000000, cpus=1":   "the maximum 1000000 is above",
		"2..10":                "it has no target",
		"2..10, memory=1g":     `"memory=1g" is not a target`,
		"2..10, cpus=50%":      `"cpus=50%" needs a number`,
		"2..10, cpus=NaN":      `"cpus=NaN" needs a number`,
		"2..10, requests=0":    `"requests=0" needs a number`,
		"2..9, cpus=1, cpus=2": "the target cpus is given twice",
	} {
		if _, err := autoscale.Parse(value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", value, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("2..10, cpus=0.5, requests=20")
	f.Fuzz(func(t *testing.T, value string) {
		p, err := autoscale.Parse(value)
		if err != nil {
			return
		}
		w := newWorld(value, min(p.Min, 50))
		w.cpus, w.requests = 1e9, 1e9
		if w.step(); w.replicas() < p.Min || w.replicas() > p.Max {
			t.Errorf("%d replicas", w.replicas())
		}
	})
}

func TestKeep(t *testing.T) {
	const label = "2..10, cpus=1"
	for name, c := range map[string]struct {
		present, spec *api.ServiceSpec
		want          uint32
	}{
		"a new service":      {nil, specOf(label, 1), 2},
		"an update":          {specOf(label, 8), specOf(label, 1), 8},
		"a new label":        {specOf("", 5), specOf(label, 1), 5},
		"a lower maximum":    {specOf(label, 8), specOf("2..4, cpus=1", 1), 4},
		"the label is gone":  {specOf(label, 8), specOf("", 3), 3},
		"a stored bad label": {specOf("many", 8), specOf("many", 3), 3},
	} {
		asked := model.Replicas(c.spec)
		if got := model.Replicas(autoscale.Keep(c.present, c.spec)); got != c.want || model.Replicas(c.spec) != asked {
			t.Errorf("%s: %d replicas, want %d; the argument has %d", name, got, c.want, model.Replicas(c.spec))
		}
	}
}
