package skepapi

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file streams the progress of rollouts and deployments.

const (
	// The longest time between two messages of a watch, and the shortest, which batches the changes of a busy service.
	watchInterval, minWatchInterval = 200 * time.Millisecond, 20 * time.Millisecond
	// maxWatched bounds the rollouts of one watch.
	maxWatched = 1000
)

func (a *API) watchRolloutsEndpoint() Endpoint {
	return Endpoint{
		Pattern: "GET /skep/v1/rollouts", Role: users.Viewer, Scope: httpapi.Filtered,
		Doc: "Streams the progress of some rollouts: all of it first, then the changes, with a line at least five times a second. " +
			"The stream ends when one cannot be read.",
		Query:    []Param{{"rollout", List, "`SERVICE_ID:ROLLOUT:VERSION`, as for one service, with 0 for an unset number. Required."}},
		Produces: "application/x-ndjson", Response: reflect.TypeFor[*skepv1.RolloutChanges](), Handler: a.watchRollouts,
	}
}

func (a *API) watchRollouts(w http.ResponseWriter, r *http.Request) error {
	requests, ids, err := readWatched(r.URL.Query()["rollout"])
	if err != nil {
		return err
	}
	ctx, sent := r.Context(), make([]*skepv1.RolloutProgress, len(requests))
	return httpapi.Download(w, "application/x-ndjson", func(out io.Writer) (err error) {
		for version := ""; ; {
			version, err = a.awaitVersion(ctx, ids, version, watchInterval)
			if err != nil {
				return err
			}
			if ctx.Err() != nil {
				return nil //nolint:nilerr // the client has seen enough
			}
			next := time.Now().Add(minWatchInterval)
			if err := a.sendChanges(ctx, out, requests, sent); err != nil {
				return err
			}
			_ = backoff.Sleep(ctx, time.Until(next)) // ctx is checked above
		}
	})
}

// readWatched parses the parameters of a watch, and also returns the IDs of its services.
func readWatched(values []string) (requests []*skepv1.GetRolloutRequest, ids []string, err error) {
	if len(values) == 0 || len(values) > maxWatched {
		return nil, nil, model.Invalidf("name 1 to %d rollouts with the parameter rollout", maxWatched)
	}
	for _, value := range values {
		id, numbers, _ := strings.Cut(value, ":")
		req := &skepv1.GetRolloutRequest{ServiceId: id}
		if _, err := fmt.Sscanf(numbers+"\n", "%d:%d\n", &req.Id, &req.ServiceVersion); err != nil {
			return nil, nil, model.Invalidf("rollout=%.100q must be SERVICE_ID:ROLLOUT:VERSION", value)
		}
		requests, ids = append(requests, req), append(ids, id)
	}
	return requests, ids, nil
}

// sendChanges writes one line with the progress that differs from sent, which it updates.
func (a *API) sendChanges(ctx context.Context, out io.Writer, requests []*skepv1.GetRolloutRequest, sent []*skepv1.RolloutProgress) error {
	leader, err := a.Manager.Conn()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.RequestTimeout)
	defer cancel()
	changes := &skepv1.RolloutChanges{Changed: map[uint32]*skepv1.RolloutProgress{}}
	for i, req := range requests {
		progress, err := skepv1.NewHistoryClient(leader).GetRollout(ctx, req)
		if err != nil {
			return err
		}
		if !proto.Equal(progress, sent[i]) {
			changes.Changed[uint32(i)], sent[i] = progress, progress
		}
	}
	return writeLine(out, changes)
}

func (a *API) watchDeploymentEndpoint() Endpoint {
	return Endpoint{
		Pattern: "GET /skep/v1/stacks/{name}/deployments/{id}/watch", Role: users.Operator, Scope: httpapi.Filtered,
		Doc:      "Streams a deployment until it has ended, with a line for each change and at least every five seconds.",
		Produces: "application/x-ndjson", Response: reflect.TypeFor[*skepv1.GetDeploymentResponse](), Handler: a.watchDeployment,
	}
}

func (a *API) watchDeployment(w http.ResponseWriter, r *http.Request) error {
	return a.streamDeployment(w, r, &skepv1.GetDeploymentRequest{Stack: r.PathValue("name"), Id: r.PathValue("id")})
}

func (a *API) watchSummaryEndpoint() Endpoint {
	return Endpoint{
		Pattern: "GET /skep/v1/stacks/{name}/summaries/{id}/watch", Role: users.Operator, Scope: httpapi.Filtered,
		Doc: "Streams a summary with its deployment and the progress of its rollouts until it has its verdict, with a line for each " +
			"change and at least every five seconds.",
		Produces: "application/x-ndjson", Response: reflect.TypeFor[*skepv1.GetDeploymentResponse](), Handler: a.watchSummary,
	}
}

func (a *API) watchSummary(w http.ResponseWriter, r *http.Request) error {
	return a.streamDeployment(w, r, &skepv1.GetDeploymentRequest{Stack: r.PathValue("name"), SummaryId: r.PathValue("id")})
}

// streamDeployment writes the responses to a request until its deployment has ended, or its summary if it names one.
func (a *API) streamDeployment(w http.ResponseWriter, r *http.Request, req *skepv1.GetDeploymentRequest) error {
	leader, err := a.Manager.Conn()
	if err != nil {
		return err
	}
	return httpapi.Download(w, "application/x-ndjson", func(out io.Writer) error {
		for {
			next := time.Now().Add(minWatchInterval)
			ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
			resp, err := skepv1.NewDeploymentsClient(leader).GetDeployment(ctx, req)
			cancel()
			if r.Context().Err() != nil {
				return nil //nolint:nilerr // the client has seen enough
			}
			if err == nil {
				err = writeLine(out, resp)
			}
			hasEnded := resp.GetDeployment().GetEnded() != nil
			if req.GetSummaryId() != "" {
				hasEnded = !deployments.IsOpen(resp.GetSummary())
			}
			if err != nil || hasEnded {
				return err
			}
			req.Version = resp.GetVersion()
			_ = backoff.Sleep(r.Context(), time.Until(next)) // the context is checked above
		}
	})
}

func writeLine(out io.Writer, m proto.Message) error {
	line, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err == nil {
		_, err = out.Write(append(line, '\n'))
	}
	return err
}
