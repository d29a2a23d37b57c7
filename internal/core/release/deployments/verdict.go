package deployments

import (
	"cmp"
	"io"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file moves a summary through its states. Its client decides until the leader has the deployment, and the leader
// from then on.

// State is that of a summary.
type State = skepv1.DeploymentSummary_State

// The values of State. The .proto file describes them.
const (
	Preparing   = skepv1.DeploymentSummary_PREPARING
	Deploying   = skepv1.DeploymentSummary_DEPLOYING
	Deployed    = skepv1.DeploymentSummary_DEPLOYED
	BuildFailed = skepv1.DeploymentSummary_BUILD_FAILED
	Refused     = skepv1.DeploymentSummary_REFUSED
	Held        = skepv1.DeploymentSummary_HELD
	Waiting     = skepv1.DeploymentSummary_WAITING
	Failed      = skepv1.DeploymentSummary_FAILED
	RolledBack  = skepv1.DeploymentSummary_ROLLED_BACK
	TimedOut    = skepv1.DeploymentSummary_TIMED_OUT
	Stopped     = skepv1.DeploymentSummary_CANCELED
	Replaced    = skepv1.DeploymentSummary_REPLACED
	Interrupted = skepv1.DeploymentSummary_INTERRUPTED
	Applied     = skepv1.DeploymentSummary_APPLIED
)

var randomID = regexp.MustCompile(`^[A-Za-z0-9]{1,32}$`)

// IsOpen reports whether a deployment has not ended.
func IsOpen(d *skepv1.DeploymentSummary) bool {
	return d.GetState() == Preparing || d.GetState() == Deploying
}

// IsFailure reports whether a state needs a user's attention.
func IsFailure(state State) bool {
	return slices.Contains([]State{BuildFailed, Refused, Failed, RolledBack, TimedOut, Interrupted}, state)
}

// CheckReport validates a client's report.
func CheckReport(req *skepv1.ReportDeploymentRequest) error {
	_, isKnown := skepv1.DeploymentSummary_State_name[int32(req.GetState())]
	switch {
	case !randomID.MatchString(req.GetId()) || !randomID.MatchString(req.GetAttempt()):
		return model.Invalidf("stack %s: the IDs of a deployment and of its attempt must have 1 to 32 letters and digits", req.GetStack())
	case !isKnown || slices.Contains([]State{Preparing, Deploying, RolledBack}, req.GetState()):
		return model.Invalidf("stack %s: a client cannot report the state %s", req.GetStack(), req.GetState())
	}
	return CheckMessage(req.GetMessage())
}

// AfterReport returns the summary as a report of a caller leaves it, without storing it. commit is nil unless the
// caller is the stack's git job.
func AfterReport(
	tx *store.Tx, random io.Reader, req *skepv1.ReportDeploymentRequest, who string, commit *skepv1.GitCommit,
) (*skepv1.DeploymentSummary, error) {
	d, err := ownSummary(tx, random, req.GetStack(), req.GetId(), who)
	if err != nil {
		return nil, err
	}
	isRetry := d.GetAttempt() != "" && d.GetAttempt() != req.GetAttempt()
	// The leader continues a deployment whose client has been restarted. One that was only cut off may return.
	hasReturned := d.GetState() == Interrupted && d.GetDeploymentId() == "" && req.GetState() != Interrupted
	if isRetry && d.GetState() != Deploying || hasReturned {
		reopen(d, Preparing)
		d.WarningCount, d.Warnings, d.DeploymentId = 0, nil, ""
	}
	d.Attempt, d.Message, d.Commit = req.GetAttempt(), cmp.Or(req.GetMessage(), d.GetMessage()), cmp.Or(commit, d.GetCommit())
	AddWarnings(d, req.GetWarnings())
	if d.GetState() == Preparing && req.GetState() != skepv1.DeploymentSummary_STATE_UNSPECIFIED {
		End(tx, d, req.GetState(), req.GetError(), reported(req.GetFailure()))
	}
	return d, nil
}

// ownSummary returns a caller's summary with an ID, which may be a new one.
func ownSummary(tx *store.Tx, random io.Reader, stack, id, who string) (*skepv1.DeploymentSummary, error) {
	switch d := SummaryOf(tx.Snapshot(), stack, id); {
	case !randomID.MatchString(id):
		return nil, model.Invalidf("stack %s: the ID of a deployment must have 1 to 32 letters and digits", stack)
	case d != nil && !history.SameUser(d.GetWho(), who):
		return nil, model.Errorf(model.Denied, "permission denied: deployment %s of stack %s belongs to %s", id, stack, By(d))
	case d != nil:
		return d, nil
	}
	if err := makeRoomForSummaries(tx, stack); err != nil {
		return nil, err
	}
	return newSummary(tx, random, stack, id, who)
}

func reopen(d *skepv1.DeploymentSummary, state State) {
	d.State, d.Ended, d.Error, d.RolledBack, d.Kept = state, nil, "", nil, nil
	d.Broken, d.Advice, d.UndoneBy, d.UndoneService, d.Cause, d.Regression = nil, "", "", "", "", nil
	d.Backups, d.SkippedBackup, d.Failure = nil, false, nil
}

// AddWarnings records the warnings of a deployment, unless the summary has as many. Notes do not count.
func AddWarnings(d *skepv1.DeploymentSummary, texts []string) {
	var list []string
	for _, text := range texts {
		if !strings.HasPrefix(text, "note: ") {
			list = append(list, printable.Line(strings.TrimPrefix(text, "warning: ")))
		}
	}
	if len(list) > int(d.GetWarningCount()) {
		d.WarningCount, d.Warnings = uint32(len(list)), list
	}
}

// Submit hands the summary with an ID to the deployment that the leader runs, and returns its ID. It creates one for a
// client that has none.
func Submit(tx *store.Tx, random io.Reader, id, who, message string, run *skepv1.Deployment, joined bool) (string, error) {
	if id == "" {
		var err error
		id, err = model.NewID(random)
		if err != nil {
			return "", err
		}
	}
	d, err := ownSummary(tx, random, run.GetStack(), id, who)
	if err != nil {
		return "", err
	}
	reopen(d, Deploying)
	hasStartedRun := func(other *skepv1.DeploymentSummary) bool {
		return other.GetId() != id && other.GetDeploymentId() == run.GetId() && !other.GetJoined()
	}
	d.Joined = joined && (d.GetJoined() || slices.ContainsFunc(Summaries(tx.Snapshot(), run.GetStack()), hasStartedRun))
	d.DeploymentId, d.Message = run.GetId(), cmp.Or(message, d.GetMessage())
	return id, putAsNewest(tx, random, d) // it may have been built for longer than a later one
}

// End gives a summary its verdict, with the text and the code of a failure. The caller stores it.
func End(tx *store.Tx, d *skepv1.DeploymentSummary, state State, text string, failure *Failure) {
	d.State, d.Error, d.Failure, d.Ended = state, printable.Text(text), failure, timestamppb.New(tx.Now())
	if d.GetVerdict() != state {
		d.EndsFailure = state == Deployed && IsFailure(previousVerdict(tx.Snapshot(), d))
		d.Verdict, d.VerdictAt = state, d.GetEnded()
	}
}

// previousVerdict returns that of a summary's previous attempt, or else the last one of its stack.
func previousVerdict(s *store.Snapshot, d *skepv1.DeploymentSummary) State {
	for _, other := range append([]*skepv1.DeploymentSummary{d}, Summaries(s, d.GetStack())...) {
		if other.GetVerdict() == Deployed || IsFailure(other.GetVerdict()) {
			return other.GetVerdict()
		}
	}
	return skepv1.DeploymentSummary_STATE_UNSPECIFIED
}

// IsNewest reports whether the leader has received no deployment of a summary's stack after its own.
func IsNewest(s *store.Snapshot, d *skepv1.DeploymentSummary) bool {
	newest := Records().Get(s, d.GetStack())
	if list := ended().Get(s, d.GetStack()).GetDeployments(); newest == nil && len(list) > 0 {
		newest = list[len(list)-1]
	}
	return newest.GetId() == d.GetDeploymentId()
}
