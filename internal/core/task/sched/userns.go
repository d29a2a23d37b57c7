package sched

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// userNamespace rejects nodes that cannot give a task the user namespace that its label or a default asks for. It rejects
// every node if the task cannot run in one.
func (s *State) userNamespace(t *api.Task) filter {
	o := optionsOf(t)
	remedy := "remove the label " + containeropt.OptionLabel("userns")
	if o.UserNS != containeropt.UserNSAuto {
		if !s.defaultsOf(t).UserNS {
			return filter{}
		}
		remedy = "opt out of the default with the label " + containeropt.NoDefaultLabel + "=" + containeropt.DefaultUserNS
	}
	hostNetwork := slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool {
		return a.GetNetwork().GetSpec().GetAnnotations().GetName() == "host"
	})
	if conflict := o.UserNSConflict(hostNetwork); conflict != "" {
		why := fmt.Sprintf("a user namespace cannot be combined with %s: %s", conflict, remedy)
		return filter{"UserNamespace", func(int) string { return why }, func(*node) bool { return false }}
	}
	return filter{"UserNamespace", plural("user namespaces not supported on %s"), func(n *node) bool {
		return n.GetDescription().GetEngine().GetLabels()[containeropt.UserNSLabel] != ""
	}}
}
