package layers

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// leaderTimeout is the timeout for the assignment of a source.
	leaderTimeout = 10 * time.Second
	// After pauseAfter connection attempts in a row have failed, a firewall probably drops them. The node then downloads
	// from the origin for a while, so that not every layer waits for timeouts.
	pauseAfter = 2
	firstPause = time.Minute
	maxPause   = time.Hour
)

// Client downloads layers from other nodes. Its exported fields are required. It is safe for concurrent use.
type Client struct {
	// Leader returns a client of the leader.
	Leader func() (skepv1.ImagesClient, error)
	// Connect returns an established connection to a node.
	Connect func(ctx context.Context, addr, nodeID string) (*grpc.ClientConn, error)
	Log     *slog.Logger

	mu          sync.Mutex
	unreachable int // connection attempts in a row
	pauses      int // since the last connection
	pausedUntil time.Time
}

// Fetch calls fetch, which downloads an image, with a source for its layers. If that fails after other nodes have sent
// data, which may have been corrupt, it calls fetch again with a source that uses only the origin.
func (c *Client) Fetch(ctx context.Context, image string, fetch func(runtime.LayerSource) error) error {
	var received atomic.Int64
	source := func(onlyOrigin bool) runtime.LayerSource {
		return func(ctx context.Context, layer ocispec.Descriptor, offset int64, origin runtime.LayerOrigin) (io.ReadCloser, error) {
			d := &download{
				ctx: ctx, client: c, image: image, layer: layer, offset: offset, origin: origin, onlyOrigin: onlyOrigin, received: &received,
			}
			if err := d.open(); err != nil {
				return nil, err
			}
			return d, nil
		}
	}
	err := fetch(source(false))
	switch {
	case received.Load() == 0 || ctx.Err() != nil:
		return err
	case err == nil:
		c.Log.LogAttrs(ctx, slog.LevelInfo, "downloaded image layers from other nodes", slog.String("image", image),
			slog.Int64("bytes", received.Load()))
		return nil
	}
	c.Log.LogAttrs(ctx, slog.LevelWarn, "an image with layers from other nodes failed, downloading the rest from its origin",
		slog.String("image", image), slog.Any("error", err))
	return fetch(source(true))
}

// locate asks the leader for a source. It returns nil, for the origin, if there is none or the leader does not respond
// or is too old. Call end when the download is over.
func (c *Client) locate(ctx context.Context, req *skepv1.LocateLayerRequest) (source *skepv1.LayerSource, end func()) {
	ctx, end = context.WithCancel(ctx)
	defer time.AfterFunc(leaderTimeout, end).Stop()
	leader, err := c.Leader()
	var stream skepv1.Images_LocateClient
	if err == nil {
		stream, err = leader.Locate(ctx, req)
	}
	if err == nil {
		source, err = stream.Recv()
	}
	if err != nil {
		c.Log.LogAttrs(ctx, slog.LevelDebug, "no source for a layer", slog.String("layer", req.GetLayer()), slog.Any("error", err))
	}
	if source.GetNodeId() == "" {
		return nil, end
	}
	return source, end
}

// connect connects to a source, and keeps track of the failures.
func (c *Client) connect(ctx context.Context, source *skepv1.LayerSource) (*grpc.ClientConn, error) {
	conn, err := c.Connect(ctx, source.GetAddr(), source.GetNodeId())
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.unreachable, c.pauses, c.pausedUntil = 0, 0, time.Time{}
	case ctx.Err() == nil && !time.Now().Before(c.pausedUntil):
		c.unreachable++
		if c.unreachable < pauseAfter {
			break
		}
		c.pauses++
		pause := backoff.Policy{First: firstPause, Max: maxPause}.Delay(c.pauses)
		c.pausedUntil = time.Now().Add(pause)
		c.Log.LogAttrs(ctx, slog.LevelWarn,
			"cannot reach other nodes for image layers, using registries and the leader instead: open the cluster management port between all nodes",
			slog.String("addr", source.GetAddr()), slog.Duration("retry_in", pause), slog.Any("error", err))
	}
	return conn, err
}

func (c *Client) paused() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Before(c.pausedUntil)
}
