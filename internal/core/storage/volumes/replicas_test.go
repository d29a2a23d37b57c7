package volumes_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

func TestSharedByDefault(t *testing.T) {
	for name, c := range map[string]struct{ old, now, want string }{
		"new replicas":           {"", "a b replicas=2", "a b"},
		"one replica":            {"", "a", ""},
		"readers":                {"", "a:ro replicas=2", ""},
		"a volume for each":      {"", "a-{{.Task.Slot}} replicas=2", ""},
		"a separate one":         {"", "a b:separate replicas=2", ""},
		"labeled to stay":        {"", "a replicas=2 stay=true", ""},
		"disposable":             {"", "a replicas=2 stay=false", ""},
		"copies exist":           {"", "split replicas=2", ""},
		"a second replica":       {"a", "a replicas=2", "a"},
		"replicas have copies":   {"a replicas=2", "a replicas=3", ""},
		"the label is removed":   {"a:shared replicas=2", "a replicas=2", "a"},
		"and one replica is all": {"a:shared replicas=2", "a", ""},
	} {
		var old *api.ServiceSpec
		if c.old != "" {
			old = specOf("web", strings.Fields(c.old))
		}
		got := volumes.SharedByDefault(old, specOf("web", strings.Fields(c.now)), func(volume string) bool { return volume == "split" })
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	spread := specOf("web", []string{"a", "replicas=2"})
	spread.Task.Placement = &api.Placement{MaxReplicas: 1}
	if got := volumes.SharedByDefault(nil, spread, func(string) bool { return false }); got != nil {
		t.Errorf("one replica on each node: got %q", got)
	}
}

func TestSeveralWriters(t *testing.T) {
	w := newWorld(t)
	w.run("service", []string{"db", "data"})
	one := specOf("db", []string{"data"})
	if got := volumes.SeveralWriters(w.s, one, specOf("db", []string{"data", "replicas=2"})); got != nil {
		t.Errorf("before the first task: %q", got)
	}
	w.run("start", []string{"db.1", "n1"})
	for spec, want := range map[string]int{"data replicas=2": 1, "data": 0, "data:shared replicas=2": 0, "data:separate replicas=2": 0} {
		if got := volumes.SeveralWriters(w.s, one, specOf("db", strings.Fields(spec))); len(got) != want {
			t.Errorf("%s: got %q", spec, got)
		}
	}
	w.run("remove", []string{"db"})
	if got := volumes.SeveralWriters(w.s, nil, specOf("pg", []string{"data", "replicas=2"})); len(got) != 1 {
		t.Errorf("after the removal: %q", got)
	}
}

func TestSecondWriter(t *testing.T) {
	w := newWorld(t)
	service := func(name, image, words string) *api.ServiceSpec {
		spec := specOf(name, strings.Fields(words))
		spec.GetTask().GetContainer().Image = image
		spec.Annotations.Labels["com.docker.stack.namespace"], _, _ = strings.Cut(name, "_")
		return spec
	}
	existing := service("shop_db", "postgres:17", "data /srv/db /var/log/db on=n1 stay=false")
	for name, c := range map[string]struct {
		spec *api.ServiceSpec
		want string
	}{
		"the same image":      {service("test_pg", "postgres:18", "data"), "data"},
		"the same name":       {service("test_db", "test-db", "/srv/db"), "/srv/db"},
		"another program":     {service("tools_dump", "restic", "data"), ""},
		"a reader":            {service("test_db", "postgres:17", "data:ro"), ""},
		"a shared volume":     {service("test_db", "postgres:17", "data:shared"), ""},
		"logs":                {service("test_db", "postgres:17", "/var/log/db"), ""},
		"on a different node": {service("test_db", "postgres:17", "data on=n2"), ""},
	} {
		if got := volumes.SecondWriter(w.s, existing, c.spec, volumes.AddedData(nil, c.spec)).GetSource(); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if added := volumes.AddedData(c.spec, c.spec); len(added) > 0 {
			t.Errorf("%s: the next deployment adds %v", name, added)
		}
	}
}
