package gitsource

import (
	"strings"

	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// CheckTeamNodes fails if the team of a stack may use no node that has the program of its job.
func CheckTeamNodes(s *store.Snapshot, stack string) error {
	s = s.Whole()
	team := teams.Of(s).NodeTeam(JobName(stack))
	if len(team.GetNodes()) == 0 {
		return nil
	}
	allowed, _ := constraint.ParseConstraints(team.GetNodes()) // validated when stored
	for n := range s.Nodes() {
		if n.GetDescription().GetEngine().GetLabels()[model.GitLabel] != "" && constraint.MatchAll(allowed, n) {
			return nil
		}
	}
	return model.Errorf(model.Precondition, "no node can run the git job of stack %s: its team %s may use only nodes with %s, and none of "+
		"them has the program skep-git. Label a node that runs Skep, or change the team with `skep team set %[2]s --node CONSTRAINT`",
		stack, team.GetName(), strings.Join(team.GetNodes(), ", "))
}
