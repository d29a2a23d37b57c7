package local

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/events"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// buildHandler returns the handler of a route that the runtime's builder serves itself.
func (a *API) buildHandler(path string) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) error { return a.build(w, r, path) }
}

func (a *API) buildGRPC(w http.ResponseWriter, r *http.Request) error {
	if err := a.build(w, r, "/grpc"); err != nil {
		return a.refuseBuilds(w, r, err)
	}
	return nil
}

// build passes a request on to the runtime's builder.
func (a *API) build(w http.ResponseWriter, r *http.Request, path string) error {
	builder, ok := a.cfg.Engine.(runtime.Builder)
	if !ok {
		return httpapi.NotImplemented(w, r)
	}
	return builder.Build(w, r, path)
}

// pruneBuilds prunes the build cache. `docker system prune` calls it even on nodes that never built an image.
func (a *API) pruneBuilds(w http.ResponseWriter, r *http.Request) error {
	records, err := a.buildCache(r)
	if err != nil {
		return err
	}
	if len(records) == 0 {
		return httpapi.WriteJSON(w, http.StatusOK, build.CachePruneReport{CachesDeleted: []string{}})
	}
	if err := a.build(w, r, "/build/prune"); err != nil {
		return err
	}
	now := time.Now()
	a.emit(events.Message{
		Type: events.BuilderEventType, Action: events.ActionPrune, Scope: "local", Time: now.Unix(), TimeNano: now.UnixNano(),
	})
	return nil
}

// BuildFiles lists the digests of the files of a build context that the node keeps under a key.
func (a *API) BuildFiles(key string) []string {
	if builder, ok := a.cfg.Engine.(runtime.Builder); ok {
		return builder.BuildFiles(key)
	}
	return []string{}
}

// buildCache lists the build cache records.
func (a *API) buildCache(r *http.Request) ([]build.CacheRecord, error) {
	if builder, ok := a.cfg.Engine.(runtime.Builder); ok && httpapi.VisibilityOf(r.Context()) == nil {
		return builder.BuildCache(r.Context())
	}
	return nil, nil
}

// refuseBuilds reports to buildx, over the protocol that it requested, why builds are unavailable. If the request
// simply failed, buildx would silently start its own builder in a privileged container.
func (a *API) refuseBuilds(w http.ResponseWriter, r *http.Request, why error) error {
	if r.Header.Get("Upgrade") != "h2c" {
		return why
	}
	a.log.Warn("a build was refused", slog.Any("error", why))
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return errors.Join(why, err)
	}
	defer func() { _ = conn.Close() }() // it may be closed already
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"); err != nil {
		return nil // the client is gone
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		return grpcstatus.Error(codes.FailedPrecondition, why.Error())
	}))
	defer server.Stop()
	_ = server.Serve(httpapi.Single(conn)) // until the client has gone
	return nil
}

// buildUsage sums the build cache. Records shared with images are not reclaimable.
func buildUsage(records []build.CacheRecord) *build.DiskUsage {
	u := &build.DiskUsage{Items: records, TotalCount: int64(len(records))}
	for _, r := range records {
		if r.InUse {
			u.ActiveCount++
		}
		if !r.Shared {
			u.TotalSize += r.Size
		}
		if !r.InUse && !r.Shared {
			u.Reclaimable += r.Size
		}
	}
	return u
}
