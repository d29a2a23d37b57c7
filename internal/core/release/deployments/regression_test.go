package deployments_test

import (
	"slices"
	"strings"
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
	d.State = deployments.Failed
	if !deployments.WatchedUntil(d).IsZero() {
		t.Error("a failed deployment is watched")
	}
}

func TestCauseQuotesNothing(t *testing.T) {
	const private = "hunter2"
	for number, name := range skepv1.DeploymentFailure_Code_name {
		failure := deployments.NewFailure(deployments.Code(number), "web", private, private)
		summary := &skepv1.DeploymentSummary{Error: deployments.Text(failure), Failure: deployments.Summarize(failure)}
		// These have only names and Skep's own words as their arguments.
		isPublic := slices.Contains([]deployments.Code{
			deployments.CodeCanceled, deployments.CodeServiceRemoved, deployments.CodeDependencyCycle,
		}, failure.GetCode())
		if failure.GetCode() == deployments.CodeWriteFailed || failure.GetCode() == deployments.CodePaused {
			failure.Arguments[0] = "update"
			summary.Failure = deployments.Summarize(failure)
		}
		if got := deployments.Cause(summary) + summary.GetFailure().String(); strings.Contains(got, private) != isPublic || strings.Contains(got, "{") {
			t.Errorf("%s: got %q", name, got)
		}
	}
	old := &skepv1.DeploymentSummary{State: deployments.Refused, Error: "read compose file: " + private}
	if got := deployments.Cause(old); got != "" {
		t.Errorf("a failure without a code has the cause %q", got)
	}
}

func TestRequesterIsCredited(t *testing.T) {
	d := &skepv1.DeploymentSummary{Commit: &skepv1.GitCommit{Id: "1a2b3c4", Subject: "Fix", Author: "Bob"}, Requester: "user alice"}
	if got := deployments.Credit(d); got != "1a2b3c4 Fix, by Bob, requested by alice" {
		t.Error(got)
	}
	d.AppliesVariables = true
	if deployments.Credit(d) != "new variables for 1a2b3c4 Fix, by alice" {
		t.Error(deployments.Credit(d))
	}
}
