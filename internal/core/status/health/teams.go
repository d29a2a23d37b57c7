package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// teamProblems reports tasks on nodes that their team may no longer use, if a restart would leave them without a node or
// without their data.
func teamProblems(e *evaluation) []*skepv1.Problem {
	if !slices.ContainsFunc(e.State.Policy().GetTeams(), func(t *skepv1.Team) bool { return len(t.GetNodes()) > 0 }) {
		return nil
	}
	owners, nodes := teams.Of(e.State), slices.Collect(e.State.Nodes())
	var services Groups
	for _, v := range e.services {
		team := owners.Team(v.GetName())
		allowed, _ := constraint.ParseConstraints(team.GetNodes()) // validated when stored
		fits := func(n *api.Node) bool { return constraint.MatchAll(allowed, n) }
		for t := range e.State.TasksByService(v.record.GetId()) {
			n := e.State.Node(t.GetNodeId())
			if !orch.Runs(t, n) || fits(n) {
				continue
			}
			if !slices.ContainsFunc(nodes, fits) {
				services.Add(fmt.Sprintf("team %s may use no node, so no task can restart", team.GetName()), v.GetName(), time.Time{})
				break
			}
			if volumespec.HasLocalVolume(t.GetSpec()) {
				services.Add(fmt.Sprintf("team %s may not use node %s, so the next task cannot start on the data there",
					team.GetName(), model.NodeName(n)), v.GetName(), time.Time{})
				break
			}
		}
	}
	return services.Problems(Type{problemcode.TeamNodes, Soon, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: fmt.Sprintf("%s: %s. An admin can label the node, or change the team with `skep team set --node`",
				subject("service", names), text),
			Command: "skep team show " + owners.Team(names[0]).GetName(),
		}
	})
}
