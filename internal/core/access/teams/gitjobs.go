package teams

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// NodeTeam returns the team to whose nodes the service with a name is limited, or nil. The job of a git stack belongs
// to no team, but it has the stack's credentials and variables, so it uses the nodes of the stack's team.
func (o Owners) NodeTeam(service string) *skepv1.Team {
	if stack, isJob := strings.CutPrefix(service, model.GitJobPrefix); isJob {
		return o.Team(stack + "_*")
	}
	return o.Team(service)
}

// MisplacedGitJobs returns the running tasks of git jobs that are on nodes which their teams may not use.
func MisplacedGitJobs(s *store.Snapshot) []*api.Task {
	s = s.Whole()
	if !slices.ContainsFunc(s.Policy().GetTeams(), func(t *skepv1.Team) bool { return len(t.GetNodes()) > 0 }) {
		return nil
	}
	var list []*api.Task
	for service := range s.Services() {
		if !strings.HasPrefix(model.NameOf(service), model.GitJobPrefix) {
			continue
		}
		allowed, _ := constraint.ParseConstraints(NodesOf(s, model.NameOf(service))) // validated when stored
		for t := range s.TasksByService(service.GetId()) {
			runs := t.GetDesiredState() == api.TaskState_RUNNING && t.GetStatus().GetState() == api.TaskState_RUNNING
			if n := s.Node(t.GetNodeId()); runs && n != nil && !constraint.MatchAll(allowed, n) {
				list = append(list, t)
			}
		}
	}
	return list
}
