package gitsource

import "github.com/skep-dev/skep/api/skepv1"

// Follows says which branch a stack follows, as in "stack shop follows the branch main of URL".
func Follows(s *skepv1.GitSource) string {
	branch := "the default branch"
	if s.GetBranch() != "" {
		branch = "the branch " + s.GetBranch()
	}
	return "stack " + s.GetStack() + " follows " + branch + " of " + HideUsers(s.GetUrl())
}

// ProtectAdvice says how to opt in to the question before a deployment by hand.
func ProtectAdvice(stack string) string {
	return "`skep git set " + stack + " --protect` makes deployments by hand ask first"
}

// RollbackAdvice says how to opt in to the rollback of failed commits.
func RollbackAdvice(stack string) string {
	return "`skep git set " + stack + " --on-failure rollback` rolls back the stateless services of a failed commit"
}
