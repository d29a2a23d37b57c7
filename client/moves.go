package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// DrainingTask is a task that a drain waits for.
type DrainingTask struct {
	// Name is the service and the slot, as in shop_web.2.
	Name    string `json:"name"`
	Service string `json:"service"`
	// Global reports that the task stops after the others, and is not replaced.
	Global bool `json:"global"`
	// Blocked reports that no node accepts its replacement, or that skep.min-ready keeps it running.
	Blocked bool   `json:"blocked"`
	Reason  string `json:"reason"`
}

// Draining lists the tasks that a drain of the node with an ID waits for. The node is empty if there are none.
func (c *Client) Draining(ctx context.Context, nodeID string) ([]DrainingTask, error) {
	list, err := call[[]DrainingTask](ctx, c, get("/nodes/"+url.PathEscape(nodeID)+"/drain", nil))
	if err != nil {
		return nil, err
	}
	return *list, nil
}

// Rebalance starts the moves that spread tasks more evenly. Repeat it until no moves are running or planned.
func (c *Client) Rebalance(ctx context.Context, req *skepv1.RebalanceRequest) (*skepv1.RebalanceResponse, error) {
	return call[skepv1.RebalanceResponse](ctx, c, post("/rebalance", nil, req))
}

// Promote continues the update of a service whose canaries are ready.
func (c *Client) Promote(ctx context.Context, service string) (*skepv1.PromoteResponse, error) {
	return call[skepv1.PromoteResponse](ctx, c, post("/services/"+url.PathEscape(service)+"/promote", nil, nil))
}
