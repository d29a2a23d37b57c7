package anonymous_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func deployed(edits ...func(*api.ServiceSpec)) *api.ServiceSpec {
	return fixture.Spec("shop_db", append(edits, fixture.WithLabel(workload.DefaultsLabel, "1.2"))...)
}

func mounting(m *api.Mount) func(*api.ServiceSpec) {
	return fixture.WithContainer(func(c *api.ContainerSpec) { c.Mounts = append(c.Mounts, m) })
}

func sources(spec *api.ServiceSpec) string {
	var list []string
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		list = append(list, m.GetSource()+":"+m.GetTarget())
	}
	return strings.Join(list, " ")
}

func withoutNodes(t *testing.T) *replica.Memory {
	t.Helper()
	_, _, state := fixture.Teams(t)
	if _, err := state.Update(t.Context(), func(tx *store.Tx) (err error) {
		for n := range tx.Base().Nodes() {
			err = errors.Join(err, tx.Remove(model.Nodes, n.GetId()))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return state
}

func TestName(t *testing.T) {
	const data = "shop_db.var-data.{{.Task.Slot}}:/var/data"
	state := withoutNodes(t)
	startsFirst := func(s *api.ServiceSpec) { s.Update = &api.UpdateConfig{Order: api.UpdateConfig_START_FIRST} }
	global := func(s *api.ServiceSpec) { s.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)} }
	job := func(s *api.ServiceSpec) {
		s.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
	}
	for name, c := range map[string]struct {
		spec *api.ServiceSpec
		want string
	}{
		"a VOLUME":       {deployed(), data},
		"no name":        {deployed(mounting(&api.Mount{Type: api.Mount_VOLUME, Target: "/x"})), data + " shop_db.x.{{.Task.Slot}}:/x"},
		"a named volume": {deployed(mounting(&api.Mount{Type: api.Mount_VOLUME, Source: "db", Target: "/var/data/"})), "db:/var/data/"},
		"one above it":   {deployed(mounting(&api.Mount{Type: api.Mount_VOLUME, Source: "db", Target: "/var"})), "db:/var " + data},
		"a tmpfs":        {deployed(mounting(&api.Mount{Type: api.Mount_TMPFS, Target: "/var/data"})), ":/var/data"},
		"global":         {deployed(global), "shop_db.var-data:/var/data"},
		"start-first":    {deployed(startsFirst), ""},
		"a job":          {deployed(job), ""},
		"from Docker":    {fixture.Spec("shop_db"), ""},
	} {
		if anonymous.Name(state.View(), nil, c.spec, []string{"var/data/"}); sources(c.spec) != c.want {
			t.Errorf("%s: got %q, want %q", name, sources(c.spec), c.want)
		}
	}

	spec := deployed()
	anonymous.Name(state.View(), nil, spec, []string{"/a/b", "/a-b", "/a b", "/" + strings.Repeat("long", 100)})
	names := map[string]bool{}
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		name := strings.Replace(m.GetSource(), "{{.Task.Slot}}", "1", 1)
		if err := volumes.CheckName(name); err != nil || names[name] {
			t.Errorf("the name %s is invalid, or that of another path: %v", name, err)
		}
		names[name] = true
	}
	if volumes.Protectable(spec) || !volumespec.MovesData(spec.GetAnnotations(), spec.GetTask()) {
		t.Error("implicit volumes protect their service, or a drain leaves them behind")
	}
}

func TestOlderNodePostponesNames(t *testing.T) {
	state := withoutNodes(t)
	named, again, first := deployed(), deployed(), deployed()
	anonymous.Name(state.View(), nil, named, []string{"/data"})
	s, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return tx.Create(&api.Node{Id: "old", Description: &api.NodeDescription{Hostname: "old"}})
	})
	if err != nil {
		t.Fatal(err)
	}
	anonymous.Name(s, named, again, []string{"/data"})
	anonymous.Name(s, deployed(), first, []string{"/data"})
	if sources(again) != sources(named) || sources(first) != "" {
		t.Errorf("a service with implicit volumes gets %q, and one without gets %q", sources(again), sources(first))
	}
}

func TestDismissalWaitsForNewImage(t *testing.T) {
	state := withoutNodes(t)
	old, same, next := deployed(), deployed(), deployed(fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "db:2" }))
	anonymous.Name(state.View(), nil, old, []string{"/data"})
	s, err := state.Update(t.Context(), func(tx *store.Tx) error { return anonymous.Dismiss(tx, rand.Reader, "shop_db", []string{"/data"}) })
	if err != nil {
		t.Fatal(err)
	}
	for spec, want := range map[*api.ServiceSpec]bool{same: false, next: true} {
		anonymous.Name(s, old, spec, []string{"/data"})
		if got := volumespec.StartsFresh(volumespec.ImplicitAt(spec.GetTask(), "/data")); got != want {
			t.Errorf("%s starts fresh: %t", spec.GetTask().GetContainer().GetImage(), got)
		}
	}
}

func TestRollbackKeepsImplicitVolumes(t *testing.T) {
	state := withoutNodes(t)
	earlier := deployed(mounting(&api.Mount{Type: api.Mount_VOLUME, Target: "/x"}))
	current := model.Clone(earlier)
	anonymous.Name(state.View(), earlier, current, []string{"/data"})
	if got := anonymous.Keep(current, earlier); sources(got) != sources(current) || sources(earlier) != ":/x" {
		t.Errorf("got %q, and the revision has %q", sources(got), sources(earlier))
	}
}
