package admission

import (
	"maps"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
)

func TestLosingAuthLabelsDrawsAWarning(t *testing.T) {
	spec := func(labels map[string]string) *api.ServiceSpec {
		return &api.ServiceSpec{Annotations: &api.Annotations{Labels: labels}}
	}
	all := map[string]string{routes.Label: "a.test", routes.AuthLabel: "b.test", routes.AuthServerLabel: "true", routes.SessionCookiesLabel: "s"}
	if got := authWarnings(spec(all), spec(all)); len(got) > 0 {
		t.Errorf("without a change: %q", got)
	}
	for _, key := range []string{routes.AuthLabel, routes.AuthServerLabel, routes.SessionCookiesLabel} {
		rest := maps.Clone(all)
		delete(rest, key)
		if got := authWarnings(spec(all), spec(rest)); len(got) != 1 || !strings.Contains(got[0], "loses the label "+key+",") {
			t.Errorf("without %s: %q", key, got)
		}
	}
}
