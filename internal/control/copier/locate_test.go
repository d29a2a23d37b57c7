package copier

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
)

var layerDigest = "sha256:" + strings.Repeat("b", 64)

type locateStream struct {
	grpc.ServerStream

	ctx    context.Context //nolint:containedctx // as in a real stream
	source chan *skepv1.LayerSource
}

func (s locateStream) Context() context.Context { return s.ctx }

func (s locateStream) Send(source *skepv1.LayerSource) error {
	s.source <- source
	return nil
}

// locate starts a node's download of the layer, and returns the address of its source.
func (r *rig) locate(node string) (addr string, end func(), _ error) {
	r.caller = node
	ctx, end := context.WithCancel(r.Context())
	stream, failed := locateStream{ctx: ctx, source: make(chan *skepv1.LayerSource)}, make(chan error, 1)
	go func() {
		failed <- r.copier.Locate(&skepv1.LocateLayerRequest{Image: image, Layer: layerDigest}, stream)
	}()
	select {
	case source := <-stream.source:
		return source.GetAddr(), end, nil
	case err := <-failed:
		return "", end, err
	}
}

// serveOffer is a node's end of an offer.
func (r *rig) serveOffer(ctx context.Context, nodeID string, offer *skepv1.LayerOffer, conn io.WriteCloser) {
	defer conn.Close()
	key := nodeID + " to " + offer.GetNodeId()
	r.mu.Lock()
	r.offers[key] = true
	silent := r.silent == nodeID
	r.mu.Unlock()
	if !silent {
		_, _ = protodelim.MarshalTo(conn, new(skepv1.ImageFilePart))
	}
	<-ctx.Done()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.offers, key)
}

func (r *rig) changeNode(id string, change func(*api.Node)) {
	r.update(func(tx *store.Tx) error {
		n := proto.CloneOf(tx.Snapshot().Node(id))
		change(n)
		return tx.Update(n)
	})
}

func TestLocate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		for _, id := range []string{"a", "b", "c", "d"} {
			r.changeNode(id, func(n *api.Node) { n.Status.Addr, n.Description.Engine.Labels[imagespec.LayersPortLabel] = id, "2377" })
		}
		r.service("a", true)
		r.service("b", false)
		r.service("c", false)
		want := func(node, from string) func() {
			t.Helper()
			addr, end, err := r.locate(node)
			if addr != from || err != nil {
				t.Errorf("node %s downloads from %q, %v; want %q", node, addr, err, from)
			}
			return func() { end(); synctest.Wait() }
		}
		offers := func(want ...string) {
			t.Helper()
			r.mu.Lock()
			defer r.mu.Unlock()
			if got := slices.Sorted(maps.Keys(r.offers)); !slices.Equal(got, want) {
				t.Errorf("offers %q, want %q", got, want)
			}
		}
		if _, _, err := r.locate("d"); model.KindOf(err) != model.Denied {
			t.Errorf("a node without a task: %v", err)
		}
		endB, endC := want("b", "a:2377"), want("c", "b:2377")
		offers("a to b", "b to c")
		endB()
		endC()
		offers()

		r.mu.Lock()
		r.silent = "a"
		r.mu.Unlock()
		want("c", "b:2377")()

		time.Sleep(rememberFor + time.Second) // only a is known to have the image again
		r.changeNode("a", func(n *api.Node) { n.Description.Platform.Architecture = "aarch64" })
		want("c", "")()
		r.changeNode("c", func(n *api.Node) { delete(n.Description.Engine.Labels, imagespec.LayersPortLabel) })
		want("b", "")()
	})
}
