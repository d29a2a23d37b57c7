package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// EnableIngressIPv6 adds IPv6 to the ingress network, unless it has IPv6 already, and reports the progress.
func (c *Client) EnableIngressIPv6(ctx context.Context, req *skepv1.EnableIngressIPv6Request) (*skepv1.EnableIngressIPv6Response, error) {
	return call[skepv1.EnableIngressIPv6Response](ctx, c, post("/networks/enable-ipv6", nil, req))
}
