package gitsource

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// Acceptance identifies what the last attempt would deploy. Other settings or variables may hide other data.
func Acceptance(status *skepv1.GitStatus) string {
	return fmt.Sprintf("%s/%d/%d", status.GetContent(), status.GetGeneration(), status.GetVariables())
}

// Accept records an operator's consent to the commit that is held. It fails if none is, or if its ID does not begin
// with seen.
func Accept(r *skepv1.GitRecord, seen string) error {
	if !strings.HasPrefix(r.GetStatus().GetAttempted().GetId(), seen) {
		return model.Errorf(model.Precondition, "commit %.40s of stack %s is not held, so nothing was accepted: see `skep git ls %[2]s`",
			cleanLine(seen, 64), r.GetSource().GetStack())
	}
	if r.GetStatus().GetState() != skepv1.GitStatus_HELD {
		return model.Errorf(model.Precondition, "stack %s has no held commit to accept: run `skep git sync %[1]s`, and read its warnings",
			r.GetSource().GetStack())
	}
	r.Accepted = Acceptance(r.GetStatus())
	return nil
}

// ExpireAcceptance ends the consent in a record once its content is deployed, or another one is tried.
func ExpireAcceptance(r *skepv1.GitRecord) {
	if r.GetStatus().GetState() == skepv1.GitStatus_DEPLOYED || r.GetAccepted() != Acceptance(r.GetStatus()) {
		r.Accepted = ""
	}
}

// MayHideData reports whether the attempt that a status describes is deployed even if it hides data.
func MayHideData(r *skepv1.GitRecord, attempt *skepv1.GitStatus) bool {
	return !r.GetHold() || r.GetAccepted() == Acceptance(attempt)
}

// AcceptAdvice says what to do about a held commit.
func AcceptAdvice(stack string, status *skepv1.GitStatus) string {
	return "Push a fix, or deploy it with `skep git sync --accept " + stack + " --commit " + ShortID(status.GetAttempted()) + "`"
}

// HoldAdvice says how to opt in to holding.
func HoldAdvice(stack string) string {
	return "`skep git hold " + stack + "` holds commits that need consent until you accept them"
}
