package admission_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestWriterWarnings(t *testing.T) {
	for name, c := range map[string]struct {
		mount *api.Mount
		order api.UpdateConfig_UpdateOrder
		warns bool
	}{
		"volume":     {&api.Mount{Type: api.Mount_VOLUME, Source: "data"}, api.UpdateConfig_START_FIRST, true},
		"bind mount": {&api.Mount{Type: api.Mount_BIND, Source: "/srv"}, api.UpdateConfig_START_FIRST, true},
		"stop-first": {&api.Mount{Type: api.Mount_VOLUME, Source: "data"}, api.UpdateConfig_STOP_FIRST, false},
		"read-only":  {&api.Mount{Type: api.Mount_VOLUME, Source: "data", Readonly: true}, api.UpdateConfig_START_FIRST, false},
		"anonymous":  {&api.Mount{Type: api.Mount_VOLUME}, api.UpdateConfig_START_FIRST, false},
		"socket":     {&api.Mount{Type: api.Mount_BIND, Source: "/run/app.sock"}, api.UpdateConfig_START_FIRST, false},
	} {
		s := fixture.Spec("db", fixture.WithContainer(func(container *api.ContainerSpec) { container.Mounts = []*api.Mount{c.mount} }))
		s.Update = &api.UpdateConfig{Order: c.order}
		if got := admission.WriterWarnings(s); len(got) > 0 != c.warns {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestReplacedHostDirectoryNeedsConsent(t *testing.T) {
	mounting := func(kind api.Mount_Type, source string) *api.ServiceSpec {
		return fixture.Spec("db", fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Mounts = []*api.Mount{{Type: kind, Source: source, Target: "/data"}}
		}))
	}
	for source, want := range map[string]int{"/srv/pg": 1, "/var/run/docker.sock": 0, "/etc/localtime": 0} {
		got := admission.DataWarnings(mounting(api.Mount_BIND, source), mounting(api.Mount_VOLUME, "data"))
		if len(warning.Filter(got, func(w warning.Warning) bool { return w.Target != "" })) != want {
			t.Errorf("%s: got %v", source, got)
		}
	}
}
