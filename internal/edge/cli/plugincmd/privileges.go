package plugincmd

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/url"

	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"
)

// privileges returns what a plugin in a registry needs. Docker's client asks for that only as a step of an installation.
func privileges(ctx context.Context, d *client.Client, remote, auth string) (list plugin.Privileges, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://skep/plugins/privileges?remote="+url.QueryEscape(remote), nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set(registry.AuthHeader, auth)
	dial := d.Dialer()
	transport := &http.Transport{
		DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	if resp.StatusCode != http.StatusOK {
		failure := common.ErrorResponse{Message: resp.Status}
		_ = json.NewDecoder(resp.Body).Decode(&failure) // else the status is the message
		return nil, errors.New(failure.Message)
	}
	err = json.NewDecoder(resp.Body).Decode(&list)
	return list, err
}
