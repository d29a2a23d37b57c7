package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// EventsOptions selects events of the timeline. The zero value selects all.
type EventsOptions struct {
	// Name is that of a service, stack, node, volume, secret or host.
	Name string
	// Level is the minimum level: info, warning or error.
	Level string
	// Since is an RFC 3339 time, or seconds since 1970.
	Since string
	// Before and After are exclusive bounds of the ID.
	Before, After uint64
	// Limit is the maximum number of events; the newest are returned.
	Limit int
}

// Events returns events of the timeline, newest first.
func (c *Client) Events(ctx context.Context, o EventsOptions) (*skepv1.ListEventsResponse, error) {
	query := params(map[string]any{"name": o.Name, "level": o.Level, "since": o.Since, "before": o.Before, "after": o.After, "limit": o.Limit})
	return call[skepv1.ListEventsResponse](ctx, c, get("/events", query))
}
