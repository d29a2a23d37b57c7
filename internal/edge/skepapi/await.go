package skepapi

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/fnv"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// maxAwait bounds the wait for a change of services.
const maxAwait = 30 * time.Second

func (a *API) awaitEndpoint() Endpoint {
	return handle(Endpoint{
		Pattern: "GET /skep/v1/services/version", Role: users.Viewer, Scope: httpapi.Filtered,
		Doc: "Returns a version that changes with some services, their rollouts and their tasks, and can wait for such a change.",
		Query: []Param{
			{"service", List, "The ID of a service."},
			{"after", String, "Wait while the version is this one."},
			{"timeout", Integer, "The longest wait in milliseconds, up to 30 seconds."},
		},
	}, a.awaitServices)
}

func (a *API) awaitServices(r *http.Request, _ *noBody) (*client.ServicesVersion, error) {
	timeout, err := readTimeout(r, maxAwait)
	if err != nil {
		return nil, err
	}
	version, err := a.awaitVersion(r.Context(), r.URL.Query()["service"], r.URL.Query().Get("after"), timeout)
	return &client.ServicesVersion{Version: version}, err
}

// awaitVersion returns the version of some services in this manager's replica, once it differs from after or a timeout
// has passed.
func (a *API) awaitVersion(ctx context.Context, ids []string, after string, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cursor, err := a.Manager.Follow()
	if err != nil {
		return "", err
	}
	ids = slices.Compact(slices.Sorted(slices.Values(ids)))
	concerns := func(e model.Event) bool {
		_, found := slices.BinarySearch(ids, serviceIDOf(cmp.Or(e.New, e.Old)))
		return found
	}
	for {
		s, err := scope.View(ctx, cursor.Snapshot())
		if err != nil {
			return "", err
		}
		if version := versionOf(s, ids); version != after {
			return version, nil
		}
		for changed := false; !changed; {
			events, reset, err := cursor.Next(ctx)
			if err != nil {
				return after, nil // the timeout has passed
			}
			changed = reset || slices.ContainsFunc(events, concerns)
		}
	}
}

// readTimeout returns the parameter timeout, which is in milliseconds, up to a limit.
func readTimeout(r *http.Request, limit time.Duration) (time.Duration, error) {
	var timeout uint64
	err := readNumbers(r, map[string]*uint64{"timeout": &timeout})
	return time.Duration(min(timeout, uint64(limit.Milliseconds()))) * time.Millisecond, err
}

// serviceIDOf returns the ID of the service that a record is, or whose task or rollouts it is; otherwise "".
func serviceIDOf(o model.Object) string {
	switch o := o.(type) {
	case *api.Service:
		return o.GetId()
	case *api.Task:
		return o.GetServiceId()
	default:
		return rollout.ServiceOf(o)
	}
}

// versionOf returns a digest of the versions of the records of some services.
func versionOf(s *store.Snapshot, ids []string) string {
	digest := fnv.New64a()
	add := func(meta *api.Meta) {
		_, _ = digest.Write(binary.AppendUvarint(nil, meta.GetVersion().GetIndex())) // a hash takes all
	}
	for _, id := range ids {
		add(s.Service(id).GetMeta())
		add(rollout.Resource(s, id).GetMeta())
		for t := range s.TasksByService(id) {
			add(t.GetMeta())
		}
	}
	return strconv.FormatUint(digest.Sum64(), 36)
}
