package node

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// A worker has its port only while it offers a layer. A download outlasts the offer, and a promotion frees the port.
func TestWorkerListensOnDemand(t *testing.T) {
	inTown(t, func(t *testing.T, w *town) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		m, asker := w.member("10.0.0.1", pki.WorkerRole), w.creds("10.0.0.2", "swarm", pki.WorkerRole)
		layer, feed := io.Pipe()
		m.peers.layers.File = func(context.Context, string, string, int64) (ocispec.Descriptor, io.ReadCloser, error) {
			return ocispec.Descriptor{Size: 4}, layer, nil
		}
		defer running(t, m)()
		offer := &skepv1.LayerOffer{Image: "image", Layer: "layer", NodeId: asker.NodeID()}
		withdraw, err := m.peers.Offer(t.Context(), offer)
		must(err)
		if _, err := wire.Connect(t.Context(), asker, m.saved.ListenAddr, asker.NodeID()); err == nil {
			t.Error("a node passes for another")
		}
		conn, err := wire.Connect(t.Context(), asker, m.saved.ListenAddr, m.creds.NodeID())
		must(err)
		defer conn.Close()
		stream, err := skepv1.NewLayersClient(conn).Open(t.Context(), &skepv1.OpenImageFileRequest{Image: "image", File: "layer"})
		must(err)
		_, err = stream.Recv()
		must(err)

		withdraw()
		synctest.Wait()
		if !free(t, m) {
			t.Error("the port is open without an offer")
		}
		_, err = feed.Write([]byte("data"))
		must(err)
		must(feed.Close())
		if part, err := stream.Recv(); err != nil || string(part.GetData()) != "data" {
			t.Errorf("after the offer: %q, %v", part.GetData(), err)
		}

		withdraw, err = m.peers.Offer(t.Context(), offer)
		must(err)
		defer withdraw()
		m.roleChanged()
		synctest.Wait()
		if !free(t, m) {
			t.Error("a node that is to become a manager has not let go of the port")
		}
	})
}
