package skepapi

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/swarmlogs"
)

func (a *API) eventEndpoints() []Endpoint {
	return []Endpoint{
		// Not for auditors: the errors of tasks and backups can quote commands and their output.
		handle(Endpoint{
			Pattern: "GET /skep/v1/events", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Returns the event timeline, newest first, as `skep events`. It works without a leader.",
			Query: []Param{
				{"name", String, "Only events of the service, stack, node, volume, secret or host with this name."},
				{"level", String, "The minimum level: `info` (default), `warning` or `error`."},
				{"since", String, "An RFC 3339 time or seconds since 1970."},
				{"before", Integer, "Only events with a lower ID."},
				{"after", Integer, "Only events with a higher ID."},
				{"limit", Integer, "Only this many of the newest events."},
			},
		}, a.events),
	}
}

// events reads this manager's replica.
func (a *API) events(r *http.Request, _ *noBody) (*skepv1.ListEventsResponse, error) {
	q, err := eventQuery(r)
	if err != nil {
		return nil, err
	}
	cursor, err := a.Manager.Follow()
	if err != nil {
		return nil, err
	}
	s, err := scope.View(r.Context(), cursor.Snapshot())
	if err != nil {
		return nil, err
	}
	return &skepv1.ListEventsResponse{Events: timeline.List(s, q)}, nil
}

func eventQuery(r *http.Request) (timeline.Query, error) {
	values := r.URL.Query()
	q := timeline.Query{Name: values.Get("name"), Level: values.Get("level")}
	if q.Level != "" && !slices.Contains(timeline.Levels(), q.Level) {
		return q, model.Invalidf("level %q must be one of %s", q.Level, strings.Join(timeline.Levels(), ", "))
	}
	var numbers [3]uint64
	for i, name := range []string{"before", "after", "limit"} {
		var err error
		numbers[i], err = strconv.ParseUint(cmp.Or(values.Get(name), "0"), 10, 64)
		if err != nil {
			return q, model.Invalidf("%s %q must be a number that is not negative", name, values.Get(name))
		}
	}
	q.Before, q.After, q.Limit = numbers[0], numbers[1], int(min(numbers[2], timeline.MaxEvents))
	since, err := swarmlogs.Moment(values, "since")
	if since != nil {
		q.Since = since.AsTime()
	}
	return q, err
}
