package layers

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// maxFailures is how many nodes may fail to send a layer before the rest of it comes from the origin.
	maxFailures = 3
	// A source has failed if it takes stallTimeout to send minProgress bytes. A download waits stallPerNode longer for each
	// one upstream, so that only the first node behind a failure changes its source.
	stallTimeout = 10 * time.Second
	stallPerNode = time.Second
	minProgress  = 256 << 10
)

var errStalled = errors.New("the node sends too slowly")

// download reads one layer, from one source after another.
type download struct {
	ctx        context.Context //nolint:containedctx // Read has no parameter for it
	client     *Client
	image      string
	layer      ocispec.Descriptor
	origin     runtime.LayerOrigin
	onlyOrigin bool
	received   *atomic.Int64 // bytes from other nodes

	offset int64
	failed []string
	// The current source, its node or "" for the origin, and what ends its assignment at the leader.
	r        io.ReadCloser
	nodeID   string
	unassign func()
}

// open opens the next source at the offset.
func (d *download) open() (err error) {
	for d.ctx.Err() == nil {
		source, end := d.client.locate(d.ctx, &skepv1.LocateLayerRequest{
			Image: d.image, Layer: d.layer.Digest.String(), FailedNodeIds: d.failed,
			FromOrigin: d.onlyOrigin || len(d.failed) >= maxFailures || d.client.paused(),
		})
		_ = d.Close() // only now: in between, the leader would take this node for one that has the layer
		d.nodeID, d.unassign = source.GetNodeId(), end
		if source == nil {
			d.r, err = d.origin(d.offset)
			break
		}
		d.r, err = d.openNode(source)
		if err == nil {
			break
		}
		d.fail(err)
	}
	if d.ctx.Err() != nil {
		err = d.ctx.Err()
	}
	if err != nil {
		_ = d.Close()
	}
	return err
}

// openNode requests the layer from a node.
func (d *download) openNode(source *skepv1.LayerSource) (io.ReadCloser, error) {
	conn, err := d.client.connect(d.ctx, source)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(d.ctx)
	end := func() {
		cancel(nil)
		_ = conn.Close()
	}
	stream, err := skepv1.NewLayersClient(conn).Open(ctx,
		&skepv1.OpenImageFileRequest{Image: d.image, File: d.layer.Digest.String(), Offset: d.offset})
	if err != nil {
		end()
		return nil, err
	}
	timeout := stallTimeout + time.Duration(source.GetDepth())*stallPerNode
	left, bytes := timeout, 0 // only the time in Recv counts: this node's disk may be slow too
	_, r, err := Receive(func() (*skepv1.ImageFilePart, error) {
		begin := time.Now()
		timer := time.AfterFunc(left, func() { cancel(errStalled) })
		part, err := stream.Recv()
		if !timer.Stop() {
			return nil, errStalled
		}
		left -= time.Since(begin)
		bytes += len(part.GetData())
		if bytes >= minProgress {
			left, bytes = timeout, 0
		}
		return part, err
	}, end)
	return r, err
}

// fail notes that the current node did not deliver.
func (d *download) fail(err error) {
	d.failed = append(d.failed, d.nodeID)
	if d.ctx.Err() == nil {
		d.client.Log.LogAttrs(d.ctx, slog.LevelInfo, "node did not send an image layer, trying another source",
			slog.String("node_id", d.nodeID), slog.String("layer", d.layer.Digest.String()), slog.Any("error", err))
	}
}

func (d *download) Read(p []byte) (int, error) {
	for d.offset < d.layer.Size {
		if d.r == nil {
			return 0, io.ErrClosedPipe
		}
		n, err := d.r.Read(p[:min(int64(len(p)), d.layer.Size-d.offset)])
		d.offset += int64(n)
		if d.nodeID == "" {
			return n, err
		}
		if d.received.Add(int64(n)); err == nil {
			return n, nil
		}
		d.fail(err)
		if err := d.open(); err != nil || n > 0 {
			return n, err
		}
	}
	return 0, io.EOF
}

func (d *download) Close() (err error) {
	if d.r != nil {
		err = d.r.Close()
	}
	if d.unassign != nil {
		d.unassign()
	}
	d.r, d.unassign = nil, nil
	return err
}
