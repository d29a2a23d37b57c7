package dockerapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

func (a *API) networkRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /networks", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.listNetworks},
		{Pattern: "GET /networks/{id...}", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.getNetwork},
		{Pattern: "POST /networks/create", Role: users.Operator, Scope: httpapi.Filtered, Summary: "created network", Handler: a.createNetwork},
		{
			Pattern: "DELETE /networks/{id...}", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "removed network", Handler: a.removeNetwork,
		},
		{
			Pattern: "POST /networks/prune", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "removed unused networks", Handler: a.pruneNetworks,
		},
		{Pattern: "POST /networks/{id...}/connect", Role: users.Admin, Summary: "connected a container to network", Handler: a.connectContainer},
		{
			Pattern: "POST /networks/{id...}/disconnect", Role: users.Admin,
			Summary: "disconnected a container from network", Handler: a.disconnectContainer,
		},
	}
}

// localNetworks are this node's own networks.
func (a *API) localNetworks(ctx context.Context) ([]network.Inspect, error) {
	if a.local != nil {
		list, err := a.local.Networks(ctx)
		if authz.ViewOf(ctx) != nil {
			list = slices.DeleteFunc(list, func(n network.Inspect) bool { return !visibleToScoped(n) })
		}
		if err != nil || list != nil {
			return a.withGateway(list), err
		}
	}
	var list []network.Inspect
	for name, driver := range map[string]string{"bridge": "bridge", "host": "host", "none": "null"} {
		id := sha256.Sum256([]byte(a.daemon.Facts().ID + "/" + name))
		list = append(list, network.Inspect{
			Network: network.Network{
				Name: name, ID: hex.EncodeToString(id[:]), Scope: "local", Driver: driver, EnableIPv4: true,
				IPAM: network.IPAM{Driver: "default"}, Options: map[string]string{}, Labels: map[string]string{},
			},
			Containers: map[string]network.EndpointResource{},
		})
	}
	return list, nil
}

// swarmNetworks are the networks of the swarm; none unless this node is a manager.
// The swarm's copies of predefined networks are shown as each node's own.
func (a *API) swarmNetworks(ctx context.Context, f *api.ListNetworksRequest_Filters) ([]network.Inspect, error) {
	c, err := cluster.Control(a.manager)
	if err != nil && authz.CallerOf(ctx).Task != "" { // a proxy would drop its routes
		return nil, err
	}
	if err != nil {
		return nil, nil //nolint:nilerr // a node that is no manager has no swarm networks to show
	}
	resp, err := c.ListNetworks(ctx, &api.ListNetworksRequest{Filters: f})
	if err != nil {
		return nil, err
	}
	var list []network.Inspect
	for _, n := range resp.GetNetworks() {
		if !netspec.PredefinedNetwork(n.GetSpec().GetAnnotations().GetName()) {
			list = append(list, network.Inspect{Network: convert.DockerSwarmNetwork(n), Containers: map[string]network.EndpointResource{}})
		}
	}
	return list, nil
}

// mayBe selects the networks that a user may mean by a name, an ID or the prefix of an ID.
func mayBe(typed string) *api.ListNetworksRequest_Filters {
	return &api.ListNetworksRequest_Filters{Names: []string{typed}, IdPrefixes: []string{typed}}
}

// exactName selects the network whose name is all that the patterns of a filter can match. It returns nil unless they are
// one regular expression for a whole name.
func exactName(patterns []string) *api.ListNetworksRequest_Filters {
	if len(patterns) != 1 {
		return nil
	}
	name := strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(patterns[0], "^"), "$"), `\.`, ".")
	if patterns[0] != "^"+regexp.QuoteMeta(name)+"$" {
		return nil
	}
	return &api.ListNetworksRequest_Filters{Names: []string{name}}
}

// networks lists the swarm's networks that match a filter, which may be nil, and then all of this node's.
func (a *API) networks(ctx context.Context, f *api.ListNetworksRequest_Filters) ([]network.Inspect, error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.RequestTimeout)
	defer cancel()
	local, err := a.localNetworks(ctx) // before the swarm's, which then has all that containers here use
	if err != nil {
		return nil, err
	}
	list, err := a.swarmNetworks(ctx, f)
	if err != nil {
		return nil, err
	}
	_, err = cluster.Control(a.manager)
	return joinNetworks(list, local, err == nil), nil
}

// joinNetworks adds what this node knows of a network of the swarm to the swarm's record of it. On a
// worker, which has no records, it stands alone. A manager does not list what is left of a network
// that was removed: containers that are being stopped may use it for a while, but its name is free.
func joinNetworks(list, local []network.Inspect, manager bool) []network.Inspect {
	slices.SortFunc(local, func(a, b network.Inspect) int { return cmp.Compare(a.Name, b.Name) })
	for _, n := range local {
		if i := slices.IndexFunc(list, func(s network.Inspect) bool { return s.ID == n.ID }); i >= 0 {
			list[i].Containers = n.Containers
		} else if n.Scope != "swarm" || !manager {
			list = append(list, n)
		}
	}
	return list
}

func (a *API) listNetworks(w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "name", "id", "driver", "scope", "type", "label", "dangling", "until", "label!")
	if err != nil {
		return err
	}
	dangling, err := f.Bool("dangling", false)
	if err != nil {
		return err
	}
	for _, kind := range f["type"] {
		if kind != "builtin" && kind != "custom" {
			return model.Errorf(model.Internal, "invalid filter: 'type'='%s'", kind)
		}
	}
	list, err := a.networks(r.Context(), exactName(f["name"]))
	if err != nil {
		return err
	}
	out := make([]network.Summary, 0, len(list))
	for _, n := range list {
		kind := "custom"
		if netspec.PredefinedNetwork(n.Name) {
			kind = "builtin"
		}
		if f.Match("name", n.Name) && f.Match("id", n.ID) && f.Exact("driver", n.Driver) && f.Exact("scope", n.Scope) &&
			f.Exact("type", kind) && f.Labels("label", n.Labels) &&
			(!f.Has("dangling") || dangling == (kind == "custom" && len(n.Containers) == 0)) {
			out = append(out, network.Summary{Network: n.Network})
		}
	}
	return httpapi.WriteJSON(w, http.StatusOK, out)
}

// findNetwork looks a network up by full id, name, then id prefix; scope may be empty.
func (a *API) findNetwork(ctx context.Context, typed, scope string) (network.Inspect, error) {
	list, err := a.networks(ctx, mayBe(typed))
	if err != nil {
		return network.Inspect{}, err
	}
	list = slices.DeleteFunc(list, func(n network.Inspect) bool { return scope != "" && n.Scope != scope })
	for _, match := range []struct {
		by string
		fn func(network.Inspect) bool
	}{
		{"ID", func(n network.Inspect) bool { return n.ID == typed }},
		{"name", func(n network.Inspect) bool { return n.Name == typed }},
		{"ID prefix", func(n network.Inspect) bool { return strings.HasPrefix(n.ID, typed) }},
	} {
		var found []network.Inspect
		for _, n := range list {
			if match.fn(n) {
				found = append(found, n)
			}
		}
		switch len(found) {
		case 0:
		case 1:
			return found[0], nil
		default:
			return network.Inspect{},
				model.Errorf(model.Invalid, "network %s is ambiguous (%d matches found based on %s)", typed, len(found), match.by)
		}
	}
	return network.Inspect{}, model.Errorf(model.NotFound, "network %s not found", typed)
}

func (a *API) getNetwork(w http.ResponseWriter, r *http.Request) error {
	verbose, err := httpapi.StrictBool(r, "verbose")
	if err != nil {
		return err
	}
	scope := r.URL.Query().Get("scope")
	typed := r.PathValue("id")
	n, err := a.findNetwork(r.Context(), typed, scope)
	if model.KindOf(err) == model.NotFound && scope == "swarm" && netspec.PredefinedNetwork(typed) {
		// `service create --network host` asks for the swarm's copy.
		return a.predefinedCopy(w, r, typed)
	}
	if err != nil {
		return err
	}
	if n.Scope == "swarm" && scope == "" {
		if err := a.addMembers(r.Context(), &n, verbose); err != nil {
			return err
		}
	}
	if !httpapi.RequestVersion(r).Before(52) {
		n.Status = a.networkStatus(&n)
	}
	return httpapi.WriteJSON(w, http.StatusOK, n)
}

// addMembers shows the nodes that take part in a network of the swarm and, when verbose,
// its services with their tasks. Only managers know.
func (a *API) addMembers(ctx context.Context, n *network.Inspect, verbose bool) error {
	c, err := cluster.Control(a.manager)
	if err != nil {
		return nil // a worker shows what it has
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.RequestTimeout)
	defer cancel()
	nodes, err := c.ListNodes(ctx, new(api.ListNodesRequest))
	if err != nil {
		return err
	}
	tasks, err := c.ListTasks(ctx, new(api.ListTasksRequest))
	if err != nil {
		return err
	}
	m := convert.NetworkMembers(n.ID, n.Ingress, nodes.GetNodes(), tasks.GetTasks())
	n.Peers = m.Peers
	if !verbose {
		return nil
	}
	services, err := c.ListServices(ctx, new(api.ListServicesRequest))
	if err != nil {
		return err
	}
	n.Services = m.Services(services.GetServices())
	return nil
}

func (a *API) predefinedCopy(w http.ResponseWriter, r *http.Request, name string) error {
	c, err := cluster.Control(a.manager)
	if err != nil {
		return model.Errorf(model.NotFound, "network %s not found", name)
	}
	resp, err := c.GetNetwork(r.Context(), &api.GetNetworkRequest{Name: name})
	if err != nil {
		return model.Errorf(model.NotFound, "network %s not found", name)
	}
	return httpapi.WriteJSON(w, http.StatusOK, network.Inspect{
		Network: convert.DockerSwarmNetwork(resp.GetNetwork()), Containers: map[string]network.EndpointResource{},
	})
}

// networkID resolves the name or id prefix of a swarm network in a service spec. Node-local
// networks are rejected, except the predefined ones.
func (a *API) networkID(ctx context.Context, c api.ControlClient, typed string) (string, error) {
	resp, err := c.ListNetworks(ctx, &api.ListNetworksRequest{Filters: mayBe(typed)})
	if err != nil {
		return "", err
	}
	var byName, byPrefix []string
	for _, n := range resp.GetNetworks() {
		switch {
		case n.GetId() == typed:
			return typed, nil
		case n.GetSpec().GetAnnotations().GetName() == typed:
			byName = append(byName, n.GetId())
		case strings.HasPrefix(n.GetId(), typed):
			byPrefix = append(byPrefix, n.GetId())
		}
	}
	for _, ids := range [][]string{byName, byPrefix} {
		switch len(ids) {
		case 0:
		case 1:
			return ids[0], nil
		default:
			return "", model.Errorf(model.Invalid, "network %s is ambiguous (%d matches found)", typed, len(ids))
		}
	}
	if n, err := a.findNetwork(ctx, typed, "local"); err == nil {
		return "", notForServices(n.Name)
	}
	if authz.ViewOf(ctx) != nil && len(typed) == model.IDLength {
		return typed, nil // an admin may have attached a network outside the caller's scope; the leader checks it
	}
	return "", model.Errorf(model.Internal, "network %s not found", typed)
}

func notForServices(name string) error {
	return model.Errorf(model.Denied, "The network %s cannot be used with services. Only networks scoped to the swarm can be used, "+
		"such as those created with the overlay driver.", name)
}

func (a *API) createNetwork(w http.ResponseWriter, r *http.Request) error {
	var req network.CreateRequest
	if err := httpapi.ReadOptionalJSON(w, r, &req); err != nil {
		return err
	}
	authz.SetObject(r.Context(), req.Name)
	auditChange(r, nil, convert.StoreNetworkSpec(req))
	switch {
	case netspec.PredefinedNetwork(req.Name):
		return model.Errorf(model.Denied, "operation is not permitted on predefined %s network", req.Name)
	case req.Name == gatewayNetwork:
		return model.Errorf(model.Denied,
			"%s is this node's own bridge, which already exists: choose its addresses with the daemon's --bip, as in --bip 172.30.0.1/16", req.Name)
	case req.Labels["com.docker.swarm.predefined"] != "":
		return model.Errorf(model.Denied, "label com.docker.swarm.predefined is reserved for the swarm's own networks")
	case req.Labels[netspec.ClosedLabel] == "true" && req.Driver != "overlay" && req.Scope != "swarm":
		return model.Errorf(model.Invalid,
			"network %s: only networks of the swarm can be closed: add --driver overlay, or leave the label %s out", req.Name, netspec.ClosedLabel)
	case req.ConfigOnly, req.Driver != "overlay" && req.Scope != "swarm":
		by := admissionrules.NetworkNeedsAdmin(req.Driver, req.Options, req.ConfigOnly || req.ConfigFrom != nil && req.ConfigFrom.Network != "")
		if caller := authz.CallerOf(r.Context()); by != "" && caller.Role < users.Admin {
			return users.NeedsAdmin(caller.Who, caller.Role, "a network with "+by)
		}
		return a.createLocalNetwork(w, r, req)
	}
	if req.EnableIPv4 != nil && !*req.EnableIPv4 {
		return model.Errorf(model.Invalid, "IPv4 cannot be disabled in a Swarm scoped network")
	}
	c, err := cluster.Control(a.manager)
	if err != nil {
		return httpapi.Errorf(http.StatusForbidden, "%s", err)
	}
	ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
	defer cancel()
	list, err := a.networks(ctx, mayBe(req.Name))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(list, func(n network.Inspect) bool { return n.Name == req.Name }) {
		return model.Errorf(model.Exists, "network with name %s already exists", req.Name)
	}
	resp, err := c.CreateNetwork(ctx, &api.CreateNetworkRequest{Spec: convert.StoreNetworkSpec(req)})
	if err != nil {
		return err
	}
	id := resp.GetNetwork().GetId()
	awaitNetwork(ctx, c, id)
	return httpapi.WriteJSON(w, http.StatusCreated,
		network.CreateResponse{ID: id, Warning: networkWarning(ctx, c, resp.GetNetwork().GetSpec())})
}

// networkWarning describes the settings of a new network of the swarm that are probably mistakes, one on each line.
func networkWarning(ctx context.Context, c api.ControlClient, spec *api.NetworkSpec) string {
	if len(spec.GetIpam().GetConfigs()) == 0 {
		return ""
	}
	list, _ := c.ListNodes(ctx, new(api.ListNodesRequest)) // a user who may not list nodes learns nothing about them
	return strings.Join(alloc.HostWarnings(spec, slices.Values(list.GetNodes())), "\n")
}

// createLocalNetwork makes a network of this node.
func (a *API) createLocalNetwork(w http.ResponseWriter, r *http.Request, req network.CreateRequest) error {
	switch req.Driver {
	case "", "default", "bridge", "macvlan", "ipvlan":
	case "host", "null":
		return model.Errorf(model.Denied, "only one instance of %q network is allowed", req.Driver)
	default:
		return model.Errorf(model.NotFound, "plugin %q not found", req.Driver)
	}
	if a.local == nil {
		return httpapi.NotImplemented(w, r)
	}
	if authz.ViewOf(r.Context()) != nil {
		return model.Errorf(model.Denied, "network %s: node-local networks require a user without a scope: choose --driver overlay", req.Name)
	}
	// docker stack deploy makes the networks first. This one would be left behind when its services are refused.
	if _, stack := req.Labels[stackname.Label]; stack {
		return notForServices(req.Name)
	}
	list, err := a.networks(r.Context(), nil)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(list, func(n network.Inspect) bool { return n.Name == req.Name }) {
		return model.Errorf(model.Exists, "network with name %s already exists", req.Name)
	}
	id, err := a.local.CreateNetwork(r.Context(), req)
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusCreated, network.CreateResponse{ID: id, Warning: a.local.NetworkWarning(req)})
}

// allocationTimeout bounds how long a client waits for allocation for a new network or service.
// Allocation is as fast as a Raft commit; failures are reported by the tasks that wait for it.
const allocationTimeout = time.Second

// awaitNetwork returns once a network has its subnets, or after allocationTimeout.
func awaitNetwork(ctx context.Context, c api.ControlClient, id string) {
	awaitAllocation(ctx, func(ctx context.Context) bool {
		resp, err := c.GetNetwork(ctx, &api.GetNetworkRequest{NetworkId: id})
		return err != nil || resp.GetNetwork().GetDriverState() != nil
	})
}

// awaitAllocation polls until done returns true or allocationTimeout elapses.
func awaitAllocation(ctx context.Context, done func(context.Context) bool) {
	ctx, cancel := context.WithTimeout(ctx, allocationTimeout)
	defer cancel()
	poll := backoff.New(backoff.Policy{First: 2 * time.Millisecond, Max: allocationTimeout})
	for !done(ctx) {
		if poll.Wait(ctx) != nil {
			return
		}
	}
}

func (a *API) removeNetwork(w http.ResponseWriter, r *http.Request) error {
	n, err := a.findNetwork(r.Context(), r.PathValue("id"), "")
	if err != nil {
		return err
	}
	authz.SetObject(r.Context(), n.Name)
	if netspec.PredefinedNetwork(n.Name) || n.Name == gatewayNetwork {
		return model.Errorf(model.Denied, "%s is a pre-defined network and cannot be removed", n.Name)
	}
	if n.Scope == "local" {
		if err := a.local.RemoveNetwork(r.Context(), n); err != nil {
			return err
		}
		return httpapi.Empty(w, http.StatusNoContent)
	}
	c, err := cluster.Control(a.manager)
	if err != nil {
		return err
	}
	if _, err := c.RemoveNetwork(r.Context(), &api.RemoveNetworkRequest{NetworkId: n.ID}); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusNoContent)
}

// pruneNetworks removes the networks of this node and of the swarm that nothing uses.
func (a *API) pruneNetworks(w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "until", "label", "label!")
	if err != nil {
		return err
	}
	until, err := f.Until(time.Now())
	if err != nil {
		return err
	}
	kept := func(n network.Inspect) bool {
		return n.Ingress || authz.ViewOf(r.Context()) != nil && n.Labels[netspec.SharedLabel] != "" || n.Name == gatewayNetwork ||
			netspec.PredefinedNetwork(n.Name) || !f.Labels("label", n.Labels) || f.Has("label!") && f.Labels("label!", n.Labels) ||
			!until.IsZero() && !n.Created.Before(until)
	}
	var report network.PruneReport
	ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
	defer cancel()
	report.NetworksDeleted, err = a.pruneLocal(ctx, kept)
	if err != nil {
		return err
	}
	c, err := cluster.Control(a.manager)
	if err != nil {
		return httpapi.WriteJSON(w, http.StatusOK, report) // a worker has none of the swarm
	}
	list, err := a.swarmNetworks(ctx, nil)
	if err != nil {
		return err
	}
	for _, n := range list {
		if kept(n) {
			continue
		}
		_, err := c.RemoveNetwork(ctx, &api.RemoveNetworkRequest{NetworkId: n.ID})
		switch code := status.Code(err); {
		case err == nil:
			report.NetworksDeleted = append(report.NetworksDeleted, n.Name)
		case code != codes.FailedPrecondition && code != codes.NotFound: // in use, or gone
			return err
		}
	}
	return httpapi.WriteJSON(w, http.StatusOK, report)
}

// pruneLocal removes the networks of this node that nothing uses.
func (a *API) pruneLocal(ctx context.Context, kept func(network.Inspect) bool) ([]string, error) {
	list, err := a.localNetworks(ctx)
	if err != nil || a.local == nil {
		return nil, err
	}
	var deleted []string
	for _, n := range list {
		if n.Scope != "local" || kept(n) || len(n.Containers) > 0 {
			continue
		}
		switch err := a.local.RemoveNetwork(ctx, n); model.KindOf(err) {
		case model.Denied, model.NotFound: // in use meanwhile, or gone
		default:
			if err != nil {
				return deleted, err
			}
			deleted = append(deleted, n.Name)
		}
	}
	return deleted, nil
}
