package netmap

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// shortID is the length of the container ID prefix that is the default hostname.
const shortID = 12

// ownNames returns the names that a task's container advertises to its peers: its short ID and its
// hostname. Members of a clustered application that runs as one service discover each other by them.
func ownNames(t *api.Task, stored *api.Node) []string {
	var out []string
	if id := t.GetStatus().GetContainer().GetContainerId(); len(id) >= shortID {
		out = append(out, id[:shortID])
	}
	d := stored.GetDescription()
	node := lifecycle.TemplateNode{ID: t.GetNodeId(), Hostname: d.GetHostname()}
	node.Platform.Architecture, node.Platform.OS = d.GetPlatform().GetArchitecture(), d.GetPlatform().GetOs()
	// A task whose hostname template cannot be expanded does not start, so the name is never queried.
	if name, err := lifecycle.Hostname(t, node); err == nil && name != "" {
		out = append(out, name)
	}
	return out
}

// filterNames leaves a team's task only the names that belong to its team, if the network is shared or another team's.
// This happens here and not when a service is written, so that it also holds for what an admin wrote, and for services
// that are older than the team.
func filterNames(e *skepv1.OverlayEndpoint, t *api.Task, n *api.Network, owners teams.Owners) {
	tenant, host := owners.Tenant(t.GetServiceAnnotations().GetName()), owners.Tenant(model.NameOf(n))
	isGuest := netspec.Shared(n) || host != "" && host != tenant
	if tenant == "" || model.Ingress(n) || !isGuest {
		return
	}
	foreign := func(name string) bool { return owners.Tenant(name) != tenant }
	id := t.GetStatus().GetContainer().GetContainerId()
	e.NamesFiltered = true
	e.Aliases = slices.DeleteFunc(slices.Clone(e.GetAliases()), foreign)
	e.Names = slices.DeleteFunc(e.GetNames(), func(name string) bool { return name != id[:min(len(id), shortID)] && foreign(name) })
}
