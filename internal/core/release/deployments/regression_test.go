package deployments_test

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

func TestRegressionEndsOnce(t *testing.T) {
	at := func(minutes int) *timestamppb.Timestamp { return timestamppb.New(time.Unix(1e9+60*int64(minutes), 0)) }
	d := &skepv1.DeploymentSummary{State: deployments.Deployed, Revision: 2, Ended: at(0)}
	for _, step := range []struct {
		failure, until int
		isNews         bool
	}{{-1, 10, false}, {1, 6, true}, {1, 6, false}, {5, 10, true}, {9, 14, true}} {
		var found *skepv1.Regression
		if step.failure >= 0 {
			found = &skepv1.Regression{LastAt: at(step.failure)}
		}
		if isNews := deployments.NoteRegression(d, found); isNews != step.isNews || !deployments.WatchedUntil(d).Equal(at(step.until).AsTime()) {
			t.Errorf("%+v: changed %t, watched until %s", step, isNews, deployments.WatchedUntil(d))
		}
	}
	if d.State = deployments.Failed; !deployments.WatchedUntil(d).IsZero() {
		t.Error("a failed deployment is watched")
	}
}

func TestCauseQuotesNothing(t *testing.T) {
	for _, c := range []struct {
		state       deployments.State
		error, want string
	}{
		{deployments.BuildFailed, "services.web.build: RUN echo hunter2 failed", "the image of service web could not be built"},
		{deployments.Refused, "read compose file: services.web.volumes: invalid spec: hunter2", "the compose files are not valid at services.web.volumes"},
		{deployments.Failed, "service web: exit 1: hunter2", ""},
		{deployments.Refused, "services.web.ports: \"hunter2\" is not the service's port. Next", "services.web.ports: … is not the service's port"},
		{deployments.Refused, "cannot unmarshal `hunter2` or 'hunter2", "cannot unmarshal … or …"},
		{deployments.Refused, "the swarm refuses the deployment, and nothing was changed\nservice a: run `skep https enable`\nb", "service a: run `skep https enable`"},
	} {
		if got := deployments.Cause(&skepv1.DeploymentSummary{State: c.state, Error: c.error}); got != c.want {
			t.Errorf("the cause of %q is %q, want %q", c.error, got, c.want)
		}
	}
}

func TestRequesterIsCredited(t *testing.T) {
	d := &skepv1.DeploymentSummary{Commit: &skepv1.GitCommit{Id: "1a2b3c4", Subject: "Fix", Author: "Bob"}, Requester: "user alice"}
	if got := deployments.Credit(d); got != "1a2b3c4 Fix, by Bob, requested by alice" {
		t.Error(got)
	}
	if d.AppliesVariables = true; deployments.Credit(d) != "new variables for 1a2b3c4 Fix, by alice" {
		t.Error(deployments.Credit(d))
	}
}
