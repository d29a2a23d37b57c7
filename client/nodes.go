package client

import (
	"context"
	"net/url"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListTokens returns the expiring join tokens.
func (c *Client) ListTokens(ctx context.Context) (*skepv1.ListTokensResponse, error) {
	return call[skepv1.ListTokensResponse](ctx, c, get("/tokens", nil))
}

// CreateToken creates an expiring join token.
func (c *Client) CreateToken(ctx context.Context, req *skepv1.CreateTokenRequest) (*skepv1.CreateTokenResponse, error) {
	return call[skepv1.CreateTokenResponse](ctx, c, post("/tokens", nil, req))
}

// RemoveToken revokes an expiring join token by its ID or a prefix of it.
func (c *Client) RemoveToken(ctx context.Context, id string) (*skepv1.RemoveTokenResponse, error) {
	return call[skepv1.RemoveTokenResponse](ctx, c, del("/tokens/"+url.PathEscape(id), nil))
}

// PeerUnlock reports whether running managers unlock restarted ones.
func (c *Client) PeerUnlock(ctx context.Context) (*skepv1.UnlockState, error) {
	return call[skepv1.UnlockState](ctx, c, get("/unlocking", nil))
}

// SetPeerUnlock sets whether running managers unlock restarted ones.
func (c *Client) SetPeerUnlock(ctx context.Context, req *skepv1.ConfigureUnlockRequest) (*skepv1.UnlockState, error) {
	return call[skepv1.UnlockState](ctx, c, post("/unlocking", nil, req))
}

// FindManagerRequest is the body of [Client.FindManager].
type FindManagerRequest struct {
	// Addr is the manager's new address.
	Addr string
}

// FoundManager is the result of [Client.FindManager].
type FoundManager struct {
	NodeID string `json:"nodeId"`
}

// FindManager gives the daemon the new address of a manager of its swarm.
func (c *Client) FindManager(ctx context.Context, addr string) (*FoundManager, error) {
	return call[FoundManager](ctx, c, post("/find-manager", nil, FindManagerRequest{Addr: addr}))
}

// NodeMove is the effect of a node change on one service's tasks on that node.
type NodeMove struct {
	Service string `json:"service"`
	// Leave counts the tasks that the node stops.
	Leave int `json:"leave"`
	// Global reports that they are not rescheduled.
	Global bool `json:"global"`
	// Wait counts the tasks in Leave that no other node would accept.
	Wait int `json:"wait,omitempty"`
	// Why gives the reason for Wait.
	Why string `json:"why,omitempty"`
	// Start counts the tasks of a global service that the node would start.
	Start int `json:"start"`
	// Job reports that the service is a job, StartFirst that a paced drain starts each new task before it stops the old
	// one, and Volumes that the tasks leave local volumes behind.
	Job        bool `json:"job,omitempty"`
	StartFirst bool `json:"startFirst,omitempty"`
	Volumes    bool `json:"volumes,omitempty"`
	// Disposable reports that the tasks leave local volumes behind, which the label skep.stay=false allows.
	Disposable bool `json:"disposable,omitempty"`
	// Anchors names the slots whose data keeps the tasks in Wait on the node, as `skep volume move` takes them.
	Anchors []string `json:"anchors,omitempty"`
	// Data reports that a drain moves the service's volumes with its tasks.
	Data bool `json:"data,omitempty"`
	// Outage reports that even a paced drain stops all tasks of the service at once.
	Outage bool `json:"outage,omitempty"`
	// Blocked is why a paced drain would wait forever although other nodes accept the tasks; "" if it would not.
	Blocked string `json:"blocked,omitempty"`
	// Pinned explains the constraint that keeps the tasks of an imported service in Wait, with the steps to another node.
	Pinned string `json:"pinned,omitempty"`
}

// PlanNode returns which tasks an update of a node would start, stop and move.
func (c *Client) PlanNode(ctx context.Context, nodeID string, spec swarm.NodeSpec) ([]NodeMove, error) {
	return callList[NodeMove](ctx, c, post("/nodes/"+url.PathEscape(nodeID)+"/plan", nil, spec))
}
