package layers

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const size = 1 << 20

// rig is a node that downloads one layer, and a leader that offers its sources in order.
type rig struct {
	skepv1.ImagesClient

	t       *testing.T
	client  *Client
	data    []byte
	sources []string
	// send returns what a node sends from an offset. A node that is not listed is unreachable.
	send map[string]func(ctx context.Context, offset int64) io.Reader
	// noLeader is the error of Locate.
	noLeader error
	// offer changes what the leader offers.
	offer func(*skepv1.LayerOffer)

	connects  int
	origin    []int64 // the offsets that the origin was asked for
	downloads []context.Context
}

func newRig(t *testing.T, sources ...string) *rig {
	t.Helper()
	r := &rig{t: t, data: make([]byte, size), sources: sources}
	_, _ = rand.Read(r.data)
	rest := func(offset int64) io.Reader { return bytes.NewReader(r.data[offset:]) }
	half := func(offset int64) io.Reader { return io.LimitReader(rest(offset), (size-offset)/2) }
	r.send = map[string]func(context.Context, int64) io.Reader{
		"good":    func(_ context.Context, at int64) io.Reader { return rest(at) },
		"short":   func(_ context.Context, at int64) io.Reader { return half(at) },
		"long":    func(_ context.Context, at int64) io.Reader { return io.MultiReader(rest(at), rand.Reader) },
		"corrupt": func(_ context.Context, at int64) io.Reader { return io.LimitReader(rand.Reader, size-at) },
		"broken": func(_ context.Context, at int64) io.Reader {
			return io.MultiReader(half(at), iotest.ErrReader(errors.New("disk error")))
		},
		"trickling": func(ctx context.Context, at int64) io.Reader { return slow{ctx, iotest.OneByteReader(rest(at))} },
	}
	r.client = &Client{Leader: r.leader, Connect: r.connect, Log: slog.New(slog.DiscardHandler)}
	return r
}

// slow takes a second for each read.
type slow struct {
	ctx context.Context //nolint:containedctx // Read has no parameter for it
	r   io.Reader
}

func (s slow) Read(p []byte) (int, error) {
	select {
	case <-time.After(time.Second):
		return s.r.Read(p)
	case <-s.ctx.Done():
		return 0, s.ctx.Err()
	}
}

func (r *rig) leader() (skepv1.ImagesClient, error) { return r, nil }

type assignment struct {
	grpc.ClientStream

	source *skepv1.LayerSource
}

func (a assignment) Recv() (*skepv1.LayerSource, error) { return a.source, nil }

func (r *rig) Locate(ctx context.Context, req *skepv1.LocateLayerRequest, _ ...grpc.CallOption) (skepv1.Images_LocateClient, error) {
	r.downloads = append(r.downloads, ctx)
	for _, id := range r.sources {
		if !req.GetFromOrigin() && !slices.Contains(req.GetFailedNodeIds(), id) {
			return assignment{source: &skepv1.LayerSource{NodeId: id}}, r.noLeader
		}
	}
	return assignment{}, r.noLeader
}

func (r *rig) connect(_ context.Context, _, nodeID string) (*grpc.ClientConn, error) {
	r.connects++
	send := r.send[nodeID]
	if send == nil {
		return nil, model.Errorf(model.Unavailable, "cannot connect")
	}
	l, server := bufconn.Listen(64<<10), grpc.NewServer()
	s := &Server{
		Caller: func(context.Context) (string, string, error) { return "asker", "", nil },
		File: func(ctx context.Context, _, _ string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
			return ocispec.Descriptor{Size: size}, io.NopCloser(send(ctx, offset)), nil
		},
	}
	offer := &skepv1.LayerOffer{Image: "image", Layer: digest.FromBytes(r.data).String(), NodeId: "asker"}
	s.Offer(offer)() // one that is withdrawn has no effect
	if r.offer != nil {
		r.offer(offer)
	}
	s.Offer(offer)
	skepv1.RegisterLayersServer(server, s)
	go func() { _ = server.Serve(l) }()
	r.t.Cleanup(server.Stop)
	return grpc.NewClient("passthrough:///"+nodeID, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
}

// fetch downloads and verifies the layer.
func (r *rig) fetch() {
	r.t.Helper()
	layer := ocispec.Descriptor{Digest: digest.FromBytes(r.data), Size: size}
	err := r.client.Fetch(r.t.Context(), "image", func(via runtime.LayerSource) error {
		file, err := via(r.t.Context(), layer, 0, func(offset int64) (io.ReadCloser, error) {
			r.origin = append(r.origin, offset)
			return io.NopCloser(bytes.NewReader(r.data[offset:])), nil
		})
		if err != nil {
			return err
		}
		defer file.Close()
		if got, err := io.ReadAll(file); err != nil || !bytes.Equal(got, r.data) {
			return errors.Join(err, errors.New("digest mismatch"))
		}
		return nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
	for _, ctx := range r.downloads {
		if ctx.Err() == nil {
			r.t.Error("the leader was not told that a download ended")
		}
	}
}

// Whatever the other nodes do, the layer arrives, and the origin sends only what they did not.
func TestDownload(t *testing.T) {
	for name, c := range map[string]struct {
		sources  []string
		noLeader error
		offer    func(*skepv1.LayerOffer)
		origin   []int64
		atLeast  time.Duration
	}{
		"from a node":               {sources: []string{"good"}},
		"no node has it":            {origin: []int64{0}},
		"the leader is too old":     {sources: []string{"good"}, noLeader: errors.New("unimplemented"), origin: []int64{0}},
		"offered to another node":   {sources: []string{"good"}, offer: func(o *skepv1.LayerOffer) { o.NodeId = "x" }, origin: []int64{0}},
		"another layer is offered":  {sources: []string{"good"}, offer: func(o *skepv1.LayerOffer) { o.Layer = "x" }, origin: []int64{0}},
		"unreachable":               {sources: []string{"away", "good"}},
		"interrupted":               {sources: []string{"broken", "short", "good"}},
		"the origin sends the rest": {sources: []string{"broken"}, origin: []int64{size / 2}},
		"three failures":            {sources: []string{"broken", "away", "short", "good"}, origin: []int64{size * 3 / 4}},
		"too much":                  {sources: []string{"long"}},
		"corrupt":                   {sources: []string{"corrupt", "good"}, origin: []int64{0}},
		"too slow":                  {sources: []string{"trickling", "good"}, atLeast: stallTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, begin := newRig(t, c.sources...), time.Now()
				r.noLeader, r.offer = c.noLeader, c.offer
				r.fetch()
				if diff := cmp.Diff(c.origin, r.origin); diff != "" {
					t.Errorf("requests to the origin (-want +got):\n%s", diff)
				}
				if took := time.Since(begin); took < c.atLeast || took > c.atLeast+time.Second {
					t.Errorf("it took %s, want %s", took, c.atLeast)
				}
			})
		})
	}
}

// Behind a firewall, a node tries other nodes less and less often, and uses them again once it can.
func TestPauseWhileNodesAreUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "x", "y", "z")
		for i, step := range []struct {
			after    time.Duration
			connects int
		}{{0, 2}, {0, 0}, {firstPause, 1}, {firstPause, 0}, {firstPause, 1}} {
			time.Sleep(step.after)
			r.connects = 0
			if r.fetch(); r.connects != step.connects {
				t.Errorf("download %d made %d connection attempts, want %d", i, r.connects, step.connects)
			}
		}
		time.Sleep(maxPause)
		r.sources, r.origin = []string{"good"}, nil
		if r.fetch(); r.origin != nil {
			t.Error("the origin is used although a node is reachable again")
		}
	})
}
