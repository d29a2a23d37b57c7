package health

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// cloneProblems reports the hosts that have the identity of another node.
func cloneProblems(e *evaluation) []*skepv1.Problem {
	var clones Groups
	for _, c := range e.Observed.GetClones() {
		if n := e.State.Node(c.GetNodeId()); n != nil {
			clones.Add(fmt.Sprintf("%s runs its tasks, and %s is refused", n.GetStatus().GetAddr(), c.GetAddress()), model.NodeName(n), time.Time{})
		}
	}
	return clones.Problems(Type{problemcode.NodeCloned, Impaired, OfNodes}, func(hosts string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: fmt.Sprintf("two hosts have the identity of %s, as after cloning a disk: %s. "+
			"Run `skep down` on the copy. If the refused host should be the node, then restart its daemon", listed("node", names), hosts)}
	})
}
