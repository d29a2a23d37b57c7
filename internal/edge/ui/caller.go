package ui

import (
	"context"
	"fmt"
	"mime/multipart"
	"net/http"

	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// caller calls the API on behalf of a request's user. The API identifies the user from that request, and
// authorizes web UI actions just like CLI commands.
type caller struct {
	*client.Client

	transport    http.RoundTripper
	skep         *skepclient.Client
	parseCompose LoadCompose
	files        []*multipart.FileHeader // that came with the form

	follow func() (*replica.Cursor, error)
	seen   func(ctx context.Context, whole *store.Snapshot) (*store.Snapshot, error)
	// needs returns the permission that the user lacks to call an API route, or "".
	needs func(route string) string
}

// snapshot returns the user's part of this manager's state.
func (c *caller) snapshot(ctx context.Context) (*store.Snapshot, error) {
	at, err := c.follow()
	if err != nil {
		return nil, err
	}
	return c.seen(ctx, at.Snapshot())
}

// as returns a caller that acts as the user of r.
func (u *UI) as(r *http.Request) *caller {
	h := &http.Client{Transport: httpapi.InProcess(u.cfg.API, r)}
	c, err := client.New(client.WithHTTPClient(h), client.WithAPIVersion(httpapi.MaxVersion))
	if err != nil {
		panic(fmt.Sprintf("ui: make a client of version %s: %v", httpapi.MaxVersion, err)) // both are constants
	}
	out := &caller{
		Client: c, transport: h.Transport, skep: skepclient.NewWithTransport("this manager", h.Transport),
		parseCompose: u.cfg.LoadCompose, follow: u.cfg.Follow, seen: u.cfg.Seen,
		needs: func(route string) string { return u.cfg.Needs(r.Context(), route) },
	}
	if r.MultipartForm != nil {
		out.files = r.MultipartForm.File[filesField]
	}
	return out
}
