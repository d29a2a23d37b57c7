package skepapi

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/dockerapi/reach"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// nodeClient returns a client of the routes that a node serves to managers. Its tunnels end with ctx.
func (a *API) nodeClient(ctx context.Context, n *api.Node) *client.Client {
	return client.NewWithTransport("node "+model.NodeName(n), &http.Transport{
		DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return a.Manager.Reach(ctx, n.GetId(), reach.NodeHandler)
		},
	})
}

// nodeError turns the error of a nodeClient into one for the user. It returns nil for nil.
func nodeError(n *api.Node, err error) error {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return httpapi.Errorf(refusal.StatusCode, "on node %s: %s", model.NodeName(n), refusal.Message)
	}
	if failure, ok := errors.AsType[*url.Error](err); ok {
		err = failure.Err
	}
	switch {
	case err == nil:
		return nil
	case model.KindOf(err) == model.Unimplemented:
		return feature.Lacks(n)
	default:
		return model.Errorf(model.Unavailable, "no response from node %s: %w", model.NodeName(n), err)
	}
}
