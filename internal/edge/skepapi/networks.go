package skepapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Firewall allows container traffic through the host's other firewalls.
type Firewall interface {
	// Allow enables or disables that and returns the chains that have rules for it.
	Allow(ctx context.Context, on bool) ([]string, error)
	// ClosedPort describes what blocks a TCP port of the host for outside clients, and how to open it; empty if nothing does.
	ClosedPort(port uint16) string
}

// encryptTimeout covers the probes before and after the networks are encrypted.
const encryptTimeout = 2 * time.Minute

func (a *API) networkEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/networks/check", Role: users.Operator,
			Summary: "checked the networks",
			Doc:     "Checks and repairs the networks of all nodes, as `skep net check`.",
			Query:   []Param{{"target", String, "Only this network or service."}},
		}, checkNetworks),
		a.ingressIPv6Endpoint(),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/networks/encrypt", Role: users.Admin, Timeout: encryptTimeout,
			Summary: "encrypted the networks",
			Doc:     "Encrypts all overlay networks in place, and all future ones, as `skep net encrypt`.",
		}, skepv1.NewEncryptionClient, skepv1.EncryptionClient.EncryptNetworks, nil),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/networks/policies", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Lists the closed networks, who may connect in them, and the egress rules.",
		}, skepv1.NewNetPoliciesClient, skepv1.NetPoliciesClient.ListNetPolicies, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/networks/policies", Role: users.Operator, Scope: httpapi.Filtered, MaxBody: largeBody,
			Summary: "changed network policies",
			Doc:     "Closes and opens networks, and changes egress rules. An operator may only close networks by name.",
		}, skepv1.NewNetPoliciesClient, skepv1.NetPoliciesClient.ChangeNetPolicies, func(r *http.Request, req *skepv1.ChangeNetPoliciesRequest) {
			authz.SetObject(r.Context(), strings.Join(slices.Concat(req.GetClose(), req.GetOpen()), ","))
		}),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/networks/reach", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Reports whether one service may connect to another, and why.",
			Query: []Param{
				{"from", String, "A service, or `outside`."},
				{"to", String, "A service or an IP address, optionally with a port."},
			},
		}, skepv1.NewNetPoliciesClient, skepv1.NetPoliciesClient.ExplainReach, func(r *http.Request, req *skepv1.ExplainReachRequest) {
			req.From, req.To = r.URL.Query().Get("from"), r.URL.Query().Get("to")
		}),
		handle(Endpoint{
			Pattern: "POST /skep/v1/firewall", Role: users.Admin, AnyNode: true,
			Summary: "changed the firewall",
			Doc:     "Allows container traffic through the node's other firewalls, or stops doing so.",
		}, a.setFirewall),
	}
}

func checkNetworks(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.CheckNetworksResponse, error) {
	report, err := skepv1.NewNetworksClient(leader).Check(ctx, &skepv1.CheckNetworksRequest{Target: r.URL.Query().Get("target")})
	if err != nil {
		return nil, err
	}
	return report, addHostProblems(ctx, api.NewControlClient(leader), report)
}

// addHostProblems adds each checked node's host-level network problems to the report: a firewall can drop
// packets even if the kernel is configured correctly.
func addHostProblems(ctx context.Context, control api.ControlClient, report *skepv1.CheckNetworksResponse) error {
	nodes, err := control.ListNodes(ctx, new(api.ListNodesRequest))
	if err != nil {
		return err
	}
	lacks := make(map[string][]string)
	for _, n := range nodes.GetNodes() {
		for _, l := range nodespec.Lacks(n.GetDescription()) {
			if l.OfNetworks() {
				lacks[n.GetId()] = append(lacks[n.GetId()], l.Text)
			}
		}
	}
	for _, n := range report.GetNodes() {
		if texts := lacks[n.GetNodeId()]; n.GetUnchecked() == "" && len(texts) > 0 {
			n.Error = strings.TrimPrefix(n.GetError()+"; "+strings.Join(texts, "; "), "; ")
		}
	}
	return nil
}

func (a *API) setFirewall(r *http.Request, req *client.FirewallRequest) (*client.Firewall, error) {
	if req.Allow == nil {
		return nil, model.Invalidf(`the request body must be {"allow": true} or {"allow": false}`)
	}
	authz.SetChange(r.Context(), fmt.Sprintf("allow: %t", *req.Allow))
	if a.Firewall == nil {
		return nil, model.Errorf(model.Unimplemented, "this node has no networks, so no firewall affects them")
	}
	chains, err := a.Firewall.Allow(r.Context(), *req.Allow)
	return &client.Firewall{Chains: append([]string{}, chains...)}, err
}
