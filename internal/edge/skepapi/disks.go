package skepapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// diskNodes is the number of nodes that measure or prune their disks at once.
const diskNodes = 32

func (a *API) diskEndpoints() []Endpoint {
	query := []Param{{"node", List, "The names or IDs of nodes. The default is all."}}
	return []Endpoint{
		handle(Endpoint{
			Pattern: "GET /skep/v1/disks", Role: users.Viewer, Auditors: true, Query: query,
			Doc: "Asks nodes for their disk usage.",
		}, func(r *http.Request, _ *noBody) ([]client.NodeDisk, error) {
			return a.onDisks(r, (*client.Client).ListDisks)
		}),
		handle(Endpoint{
			Pattern: "POST /skep/v1/disks/prune", Role: users.Admin, Query: query, Summary: "freed disk space on",
			Doc: "Removes the build cache and unneeded images from nodes, and returns their disk usage.",
		}, func(r *http.Request, _ *noBody) ([]client.NodeDisk, error) {
			authz.SetObject(r.Context(), cmp.Or(strings.Join(r.URL.Query()["node"], ", "), "all nodes"))
			return a.onDisks(r, (*client.Client).PruneDisks)
		}),
		handle(Endpoint{
			Pattern: "DELETE /skep/v1/disks/damaged", Role: users.Admin, Query: query, Summary: "removed the damaged files of",
			Doc: "Removes the damaged files that nodes have set aside, and returns their disk usage.",
		}, func(r *http.Request, _ *noBody) ([]client.NodeDisk, error) {
			nodes := r.URL.Query()["node"]
			if len(nodes) == 0 {
				return nil, model.Errorf(model.Invalid, "name the nodes whose damaged files to remove")
			}
			authz.SetObject(r.Context(), strings.Join(nodes, ", "))
			return a.onDisks(r, (*client.Client).RemoveDamagedFiles)
		}),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/disks/auto-prune", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Says whether nodes that are low on space remove unneeded images.",
		}, skepv1.NewDisksClient, skepv1.DisksClient.GetAutoPrune, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/disks/auto-prune", Role: users.Admin, Summary: "set the automatic pruning of images",
			Doc: "Sets whether nodes that are low on space remove unneeded images.",
		}, skepv1.NewDisksClient, skepv1.DisksClient.SetAutoPrune, func(r *http.Request, req *skepv1.AutoPrune) {
			authz.SetObject(r.Context(), map[bool]string{true: "on", false: "off"}[req.GetOn()])
		}),
	}
}

// diskCall is a method of the client that is about disks.
type diskCall func(*client.Client, context.Context, []string) ([]client.NodeDisk, error)

// onDisks makes a call on the nodes that a request selects, and returns the results by host name.
func (a *API) onDisks(r *http.Request, call diskCall) ([]client.NodeDisk, error) {
	nodes, err := a.selectedNodes(r)
	if err != nil {
		return nil, err
	}
	disks := make([]client.NodeDisk, len(nodes))
	var group errgroup.Group
	group.SetLimit(diskNodes)
	for i, n := range nodes {
		group.Go(func() error {
			disks[i] = a.onDisk(r.Context(), n, call)
			disks[i].NodeID, disks[i].Hostname = n.GetId(), model.NodeName(n)
			return nil
		})
	}
	return disks, group.Wait()
}

func (a *API) onDisk(ctx context.Context, n *api.Node, call diskCall) client.NodeDisk {
	if n.GetStatus().GetState() == api.NodeStatus_DOWN {
		return client.NodeDisk{Error: "node " + model.NodeName(n) + " is down"}
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	switch list, err := call(a.nodeClient(ctx, n), ctx, nil); {
	case err != nil:
		return client.NodeDisk{Error: nodeError(n, err).Error()}
	case len(list) != 1:
		return client.NodeDisk{Error: "node " + model.NodeName(n) + " has sent an invalid response"}
	default:
		return list[0]
	}
}

// selectedNodes returns the nodes that a request names, or all, by host name.
func (a *API) selectedNodes(r *http.Request) (nodes []*api.Node, _ error) {
	s, err := cluster.View(r.Context(), a.Manager)
	if err != nil {
		return nil, err
	}
	for _, name := range r.URL.Query()["node"] {
		n, err := volumes.NodeNamed(s, name)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
	}
	if len(nodes) == 0 {
		nodes = slices.Collect(s.Nodes())
	}
	slices.SortFunc(nodes, func(a, b *api.Node) int {
		return cmp.Or(cmp.Compare(model.NodeName(a), model.NodeName(b)), cmp.Compare(a.GetId(), b.GetId()))
	})
	return slices.Compact(nodes), nil
}
