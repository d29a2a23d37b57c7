// Package verdict decides how a wait for services ends. Judge folds the observations of one service into a Watch, and
// Combine joins the verdicts of several.
//
// The package has no state: the caller keeps the watches. That is core/release/deployplan for a deployment, and
// edge/deploy for a command such as `skep scale`. core/status/health makes the observations, and core/task/orch decides
// about each rollout by itself.
package verdict

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

// Verdict is the outcome of a wait. The zero value means that it continues.
type Verdict struct {
	// State is Deployed once the goal is reached, or else Failed, Stopped, Replaced or TimedOut.
	State deployments.State
	// Failures say why the goal cannot be reached.
	Failures []*deployments.Failure
}

// Reason returns the failures as a text, with the next step.
func (v Verdict) Reason() string { return deployments.Text(v.Failures...) }

// Has reports whether a verdict has a failure with a code.
func (v Verdict) Has(code deployments.Code) bool {
	return slices.ContainsFunc(v.Failures, func(f *deployments.Failure) bool { return f.GetCode() == code })
}

// With returns a verdict with another failure.
func (v Verdict) With(f *deployments.Failure) Verdict {
	v.Failures = append(slices.Clip(v.Failures), f)
	return v
}

// IsOpen reports whether the wait continues.
func (v Verdict) IsOpen() bool { return v.State == skepv1.DeploymentSummary_STATE_UNSPECIFIED }

// IsReached reports whether the goal is reached.
func (v Verdict) IsReached() bool { return v.State == deployments.Deployed }

// IsMissed reports whether the goal cannot be reached.
func (v Verdict) IsMissed() bool { return !v.IsOpen() && !v.IsReached() }

// Combine returns the verdict of a wait for several services. It ends as soon as one misses its goal. A user's
// intervention counts for more than a failure, which it may have caused.
func Combine(watches []Watch) Verdict {
	precedence := []deployments.State{deployments.Deployed, Verdict{}.State, deployments.Failed, deployments.Replaced, deployments.Stopped}
	all := Verdict{State: deployments.Deployed}
	for _, w := range watches {
		if slices.Index(precedence, w.Verdict.State) > slices.Index(precedence, all.State) {
			all.State = w.Verdict.State
		}
		all.Failures = append(all.Failures, w.Verdict.Failures...)
	}
	return all
}

// TimedOut returns the verdict of a wait whose time is up.
func TimedOut(watches []Watch) Verdict {
	var missing []string
	for _, w := range watches {
		if !w.Verdict.IsReached() {
			missing = append(missing, w.Progress.String())
		}
	}
	return Verdict{State: deployments.TimedOut}.With(deployments.NewFailure(deployments.CodeTimedOut, "", strings.Join(missing, "; ")))
}
