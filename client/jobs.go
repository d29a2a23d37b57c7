package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListRuns lists the recent runs of a scheduled job or a one-off command.
func (c *Client) ListRuns(ctx context.Context, service string) (*skepv1.ListRunsResponse, error) {
	return call[skepv1.ListRunsResponse](ctx, c, get("/services/"+url.PathEscape(service)+"/runs", nil))
}

// StartRun requests a run of a scheduled job now.
func (c *Client) StartRun(ctx context.Context, service string) (*skepv1.StartRunResponse, error) {
	return call[skepv1.StartRunResponse](ctx, c, post("/services/"+url.PathEscape(service)+"/runs", nil, nil))
}

// CancelRun stops the run in progress of a scheduled job or a one-off command. It does not wait for the tasks to stop.
func (c *Client) CancelRun(ctx context.Context, service string) (*skepv1.CancelRunResponse, error) {
	return call[skepv1.CancelRunResponse](ctx, c, post("/services/"+url.PathEscape(service)+"/runs/cancel", nil, nil))
}

// RunCommand creates a temporary job that runs a command once with the settings of a service.
func (c *Client) RunCommand(ctx context.Context, req *skepv1.RunCommandRequest) (*skepv1.StartRunResponse, error) {
	return call[skepv1.StartRunResponse](ctx, c, post("/services/"+url.PathEscape(req.GetServiceId())+"/commands", nil, req))
}
