package newdefaults_test

import (
	"crypto/rand"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/newdefaults"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestAdoption(t *testing.T) {
	route := fixture.WithLabel("skep.https", "shop.test")
	state := fixture.NewState(t, fixture.Service("s1", "shop_web", route, fixture.WithLabel(stackname.Label, "shop")),
		fixture.Service("s2", "alone", route))
	server := newdefaults.New(state, rand.Reader)
	report, err := server.GetDefaultsRelease(t.Context(), &skepv1.GetDefaultsReleaseRequest{Details: true})
	if err != nil || report.GetRelease() != "1.1" || !slices.Equal(report.GetChanges()[0].GetServices(), []string{"shop_web"}) {
		t.Fatalf("an upgraded swarm has %v, %v", report, err)
	}
	if _, err := server.SetDefaultsRelease(t.Context(), &skepv1.DefaultsRelease{Release: "1.2"}); err == nil {
		t.Error("the defaults are adopted below their level")
	}
	fixture.RaiseLevel(t, state, feature.LevelRecovery)
	_, err = server.SetDefaultsRelease(t.Context(), &skepv1.DefaultsRelease{Release: "2"})
	fixture.WantStatus(t, err, codes.InvalidArgument, `release "2" has no defaults of its own: choose 1.1 or 1.2`)
	for _, release := range []string{"1.2", "1.1"} {
		got, err := server.SetDefaultsRelease(t.Context(), &skepv1.DefaultsRelease{Release: release})
		if err != nil || got.GetRelease() != release {
			t.Fatalf("got %v, %v; want %s", got, err, release)
		}
		if len(got.GetOptIns()) != 3 {
			t.Errorf("the opt-ins are %v, and none must have been set", got.GetOptIns())
		}
	}
}

func TestLabelChangesNothingElse(t *testing.T) {
	job := fixture.Service("s1", "shop_migrate")
	job.JobStatus = &api.JobStatus{JobIteration: &api.Version{Index: 3}}
	state := fixture.NewState(t, job)
	fixture.RaiseLevel(t, state, feature.LevelRecovery)
	server := newdefaults.New(state, rand.Reader)
	for _, value := range []string{"1.2", "1.2,stop-first", ""} {
		if _, err := server.SetServiceDefaults(t.Context(), &skepv1.SetServiceDefaultsRequest{ServiceId: "s1", Value: value}); err != nil {
			t.Fatal(err)
		}
		got := state.View().Service("s1")
		if got.GetSpec().GetAnnotations().GetLabels()[workload.DefaultsLabel] != value || got.GetJobStatus().GetJobIteration().GetIndex() != 3 {
			t.Errorf("with the value %q, the service is %v", value, got)
		}
		if revisions := history.Of(state.View(), "s1"); len(revisions) > 0 || got.GetPreviousSpec() != nil {
			t.Errorf("the value %q has made the revisions %v", value, revisions)
		}
	}
	if _, err := server.SetServiceDefaults(t.Context(), &skepv1.SetServiceDefaultsRequest{ServiceId: "s1", Value: "x"}); err == nil {
		t.Error("any value is stored")
	}
}
