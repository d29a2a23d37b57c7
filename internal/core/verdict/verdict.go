// Package verdict decides how a wait for services ends. Judge folds the observations of one service into a Watch, and
// Combine joins the verdicts of several.
//
// The package has no state: the caller keeps the watches, and edge/deploy reads the observations. core/health defines
// those, and core/orch decides about each rollout by itself.
package verdict

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/deployments"
)

// Verdict is the outcome of a wait. The zero value means that it continues.
type Verdict struct {
	// State is Deployed once the goal is reached, or else Failed, Stopped, Replaced or TimedOut.
	State deployments.State
	// Reason says why the goal cannot be reached, with the next step.
	Reason string
	// IsStall is set if a dependency has failed only by not becoming healthy within the limit of its Stall.
	IsStall bool
}

// IsOpen reports whether the wait continues.
func (v Verdict) IsOpen() bool { return v == Verdict{} }

// IsReached reports whether the goal is reached.
func (v Verdict) IsReached() bool { return v.State == deployments.Deployed }

// IsMissed reports whether the goal cannot be reached.
func (v Verdict) IsMissed() bool { return !v.IsOpen() && !v.IsReached() }

// Combine returns the verdict of a wait for several services. It ends as soon as one misses its goal. A user's
// intervention counts for more than a failure, which it may have caused.
func Combine(watches []Watch) Verdict {
	precedence := []deployments.State{deployments.Deployed, Verdict{}.State, deployments.Failed, deployments.Replaced, deployments.Stopped}
	all := Verdict{State: deployments.Deployed}
	var reasons []string
	for _, w := range watches {
		if slices.Index(precedence, w.Verdict.State) > slices.Index(precedence, all.State) {
			all = w.Verdict
		}
		if w.Verdict.IsMissed() {
			reasons = append(reasons, w.Verdict.Reason)
		}
	}
	all.Reason = strings.Join(reasons, "\n")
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
	const text = "timed out before all services ran: %s\n`skep explain SERVICE` says why"
	return Verdict{State: deployments.TimedOut, Reason: fmt.Sprintf(text, strings.Join(missing, "; "))}
}
