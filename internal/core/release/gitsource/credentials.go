package gitsource

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file keeps the credential of a stack in use until its successor has worked. A plan is the test, because the job
// makes it before any check, and it deploys nothing.

// maxFormerKeys bounds the former deploy keys. SSH servers accept six attempts by default.
const maxFormerKeys = 3

// SameBranch reports whether two sources read the same branch, so that a token for one fits both. was may be nil.
func SameBranch(was, s *skepv1.GitSource) bool {
	return URLWithoutUser(was) == URLWithoutUser(s) && was.GetBranch() == s.GetBranch()
}

// ReplaceToken gives a record a token on trial. The caller requests a plan.
func ReplaceToken(r *skepv1.GitRecord, token string) {
	if r.FormerToken == nil {
		r.FormerToken = new(r.GetToken())
	}
	r.Token = token
}

// ReplaceKey gives a record a deploy key, which the server does not know yet.
func ReplaceKey(r *skepv1.GitRecord, seed []byte) {
	if len(r.GetKeySeed()) > 0 {
		former := slices.Insert(r.GetFormerKeySeeds(), 0, r.GetKeySeed())
		r.FormerKeySeeds = former[:min(len(former), maxFormerKeys)]
	}
	r.KeySeed = seed
}

// ConcludeTrial ends the trial of a credential if a status, which the record is about to get, has the plan that was
// requested. A token that could not read the branch is dropped.
func ConcludeTrial(r *skepv1.GitRecord, status *skepv1.GitStatus) {
	switch plan := status.GetPlan(); {
	case !PlanRequested(r) || plan.GetRequest() < r.GetPlanRequest():
	case plan.GetCommit() != nil:
		r.FormerToken, r.FormerKeySeeds = nil, nil
	case r.FormerToken != nil:
		r.Token, r.FormerToken = r.GetFormerToken(), nil
		status.FetchError = r.GetStatus().GetFetchError() // the plan has that of the new token
	}
}

// KeySeeds returns the deploy keys that the job offers. A plan tests the newest.
func KeySeeds(r *skepv1.GitRecord) [][]byte {
	if PlanRequested(r) {
		return [][]byte{r.GetKeySeed()}
	}
	return slices.Concat([][]byte{r.GetKeySeed()}, r.GetFormerKeySeeds())
}
