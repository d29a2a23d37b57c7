package client

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/url"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

// Overview returns the health of the swarm, with its problems, nodes and services.
func (c *Client) Overview(ctx context.Context) (*skepv1.OverviewResponse, error) {
	return getBinary(ctx, c, "/overview", url.Values{}, new(skepv1.OverviewResponse))
}

// SummarizeServices returns the services of a stack, or all for "", with their health.
func (c *Client) SummarizeServices(ctx context.Context, stack string) (*skepv1.SummarizeServicesResponse, error) {
	return getBinary(ctx, c, "/services", params(map[string]any{"stack": stack}), new(skepv1.SummarizeServicesResponse))
}

// getBinary is call for an endpoint that offers the binary encoding. It fills and returns response.
func getBinary[M proto.Message](ctx context.Context, c *Client, path string, query url.Values, response M) (none M, _ error) {
	query.Set("format", "protobuf")
	body, err := c.open(ctx, get(path, query))
	if err != nil {
		return none, err
	}
	defer body.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(io.LimitReader(body, maxResponse))
	switch isJSON := bytes.HasPrefix(data, []byte("{")); { // from an older daemon; that byte is no tag in proto3
	case err != nil:
	case isJSON:
		err = decode(data, response)
	default:
		err = proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, response)
	}
	if err != nil {
		return none, fmt.Errorf("read the response of %s: %w", prefix+path, err)
	}
	return response, nil
}

// Explain returns the state of a service's tasks, or of one task, and the reasons for it.
func (c *Client) Explain(ctx context.Context, target string) (*skepv1.ExplainResponse, error) {
	return call[skepv1.ExplainResponse](ctx, c, get("/explain", params(map[string]any{"target": target})))
}

// LoadOptions selects whose resource usage to return. The zero value selects everything.
type LoadOptions struct {
	Service, Stack, Node string
	// Hour adds the samples of the last hour.
	Hour bool
}

// Load returns the resource usage of nodes and tasks.
func (c *Client) Load(ctx context.Context, o LoadOptions) (*skepv1.LoadResponse, error) {
	query := params(map[string]any{"service": o.Service, "stack": o.Stack, "node": o.Node, "hour": o.Hour})
	return call[skepv1.LoadResponse](ctx, c, get("/load", query))
}

// UsageHistoryOptions select a part of the usage history.
type UsageHistoryOptions struct {
	Service, Stack, Node string
	// Since and Until are RFC 3339 times or seconds since 1970. They default to seven days ago and now.
	Since, Until string
}

// UsageHistory returns the past resource usage of nodes and replicas, and the requests to routes.
func (c *Client) UsageHistory(ctx context.Context, o UsageHistoryOptions) (*skepv1.UsageHistory, error) {
	query := params(map[string]any{"service": o.Service, "stack": o.Stack, "node": o.Node, "since": o.Since, "until": o.Until})
	return call[skepv1.UsageHistory](ctx, c, get("/load/history", query))
}
