package servicedefaults_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/servicedefaults"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestLabelChangesNothingElse(t *testing.T) {
	job := fixture.Service("s1", "shop_migrate")
	job.JobStatus = &api.JobStatus{JobIteration: &api.Version{Index: 3}}
	state := fixture.NewState(t, job)
	server := servicedefaults.New(state)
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
