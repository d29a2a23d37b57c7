package ui

import (
	"cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/gitsource"
)

// addGitFacts adds the branch that a stack follows, if any, and the commit that runs.
func (v *view) addGitFacts(head *summary, stack string) {
	r := gitsource.Records().Get(v.s, stack)
	if r == nil {
		return
	}
	info := gitsource.Describe(v.s, r)
	head.Facts.add("Branch", text(cmp.Or(info.GetSource().GetBranch(), "default")+" of "+info.GetSource().GetUrl()))
	head.Facts.add("Commit", text(cmp.Or(info.GetRunning(), "none yet")))
	head.Facts.add("Git", prose(capitalized(info.GetSummary()))...)
	for _, w := range gitsource.Warnings(info.GetStatus()) {
		if w.Message() != info.GetStatus().GetError() { // which the summary has
			head.Facts.add("Warning", prose(w.Message())...)
		}
	}
}

// gitBadges returns the state of a stack's newest commit, unless that runs.
func (v *view) gitBadges(stack string) []span {
	switch status := gitsource.Records().Get(v.s, stack).GetStatus(); {
	case status.GetState() == skepv1.GitStatus_DEPLOYING:
		return []span{badge(Changing, "Deploying")}
	case status.GetState() == skepv1.GitStatus_WAITING, status.GetBlockedBy() != "":
		return []span{badge(Changing, "Commit waiting")}
	case status.GetState() == skepv1.GitStatus_HELD:
		return []span{badge(Warning, "Commit held")}
	case status.GetError() != "":
		return []span{badge(Warning, "Commit failed")}
	}
	return nil
}
