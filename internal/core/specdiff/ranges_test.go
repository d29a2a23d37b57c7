package specdiff_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/specdiff"
)

func TestPortsAreShownAsRanges(t *testing.T) {
	spec := func(size uint32) *api.ServiceSpec {
		e := new(api.EndpointSpec)
		for i := range size {
			e.Ports = append(e.Ports, &api.PortConfig{PublishedPort: 50000 + i, TargetPort: 50000 + i, PublishMode: api.PortConfig_HOST})
		}
		return &api.ServiceSpec{Endpoint: e}
	}
	got := specdiff.SpecChanges(spec(1), spec(10000), nil)
	want := specdiff.SpecChange{What: "ports", From: "50000:50000/tcp host", To: "50000-59999:50000-59999/tcp host"}
	if len(got) != 1 || got[0] != want {
		t.Errorf("got %.100v, want %v", got, want)
	}
}
