package releasedefaults_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
)

func TestKeep(t *testing.T) {
	const open, stops = "1.2", "1.2,stop-first"
	spec := func(value string) *api.ServiceSpec {
		return releasedefaults.WithLabel(&api.ServiceSpec{Annotations: new(api.Annotations)}, value)
	}
	for _, tt := range []struct{ current, earlier, want string }{
		{open, "", open}, {"", open, ""}, {"", stops, ""}, {stops, open, stops}, {open, stops, stops}, {stops, "", stops},
	} {
		if got := releasedefaults.Keep(spec(tt.current), spec(tt.earlier)).GetAnnotations().GetLabels()[workload.DefaultsLabel]; got != tt.want {
			t.Errorf("a rollback from %q to %q has %q, want %q", tt.current, tt.earlier, got, tt.want)
		}
	}
}
