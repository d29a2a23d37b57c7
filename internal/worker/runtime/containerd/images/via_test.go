package images

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-containerregistry/pkg/name"
	fakeregistry "github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// layersOf is a source that takes layers from a node.
func (n *node) layersOf(image string) runtime.LayerSource {
	return func(ctx context.Context, layer ocispec.Descriptor, offset int64, _ runtime.LayerOrigin) (io.ReadCloser, error) {
		_, r, err := n.LayerFile(ctx, image, layer.Digest.String(), offset)
		return r, err
	}
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(p []byte) (int, error) { return f(p) }

// A node passes on a layer that it is still downloading. If its download fails, so does the other node's.
func TestLayersArePassedOn(t *testing.T) {
	for _, broken := range []error{nil, errors.New("connection reset")} {
		first, second, third := newNode(t), newNode(t), newNode(t)
		first.load(t, "app:1")
		ref, image := first.pinned(t, "app:1")
		_, other := first.pinned(t, first.load(t, "other:1")[7:])
		began, passed, done := make(chan ocispec.Descriptor), make(chan struct{}), make(chan error)
		go func() {
			done <- second.TakeImage(t.Context(), ref, first.from(image, nil),
				func(_ context.Context, layer ocispec.Descriptor, offset int64, origin runtime.LayerOrigin) (io.ReadCloser, error) {
					r, err := origin(offset)
					return io.NopCloser(io.MultiReader(io.LimitReader(r, 10), readFunc(func(p []byte) (int, error) {
						select {
						case began <- layer:
							<-passed
						case <-passed:
						}
						if broken != nil {
							return 0, broken
						}
						return r.Read(p)
					}))), err
				})
		}()
		layer := <-began
		if _, _, err := second.LayerFile(t.Context(), other, layer.Digest.String(), 0); model.KindOf(err) != model.NotFound {
			t.Errorf("the layer as one of another image: %v", err)
		}
		if _, _, err := second.ImageFile(t.Context(), image, layer.Digest.String(), 0); model.KindOf(err) != model.NotFound {
			t.Errorf("the leader's relay, which this node may be waiting for, can open the layer: %v", err)
		}
		err := third.TakeImage(t.Context(), ref, first.from(image, nil),
			func(ctx context.Context, layer ocispec.Descriptor, offset int64, _ runtime.LayerOrigin) (io.ReadCloser, error) {
				r, err := second.layersOf(image)(ctx, layer, offset, nil)
				return io.NopCloser(io.MultiReader(io.LimitReader(r, 10), readFunc(func([]byte) (int, error) {
					close(passed) // the second node gets the rest only now
					return 0, io.EOF
				}), r)), err
			})
		if own := <-done; (own != nil) != (broken != nil) || (err != nil) != (broken != nil) {
			t.Errorf("with the error %v: the second node got %v, the third %v", broken, own, err)
		}
		if len(second.incoming)+len(third.incoming) > 0 {
			t.Error("layers are still offered")
		}
	}
}

// A pull verifies layers from other nodes, leaves nothing of a corrupt one, and resumes at the registry.
func TestPullVia(t *testing.T) {
	first, second := newNode(t), newNode(t)
	img, id := newImage(t)
	sum, err := img.Digest()
	if err != nil {
		t.Fatal(err)
	}
	inner := fakeregistry.New(fakeregistry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Range") // this registry rejects open ranges
		inner.ServeHTTP(w, r)
	}))
	defer server.Close()
	ref, ctx := server.Listener.Addr().String()+"/app@"+sum.String(), t.Context()
	pinned, err := name.ParseReference(ref)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(remote.Write(pinned, img), first.Pull(ctx, ref, "", nil, nil)); err != nil {
		t.Fatal(err)
	}
	corrupt := func(_ context.Context, layer ocispec.Descriptor, _ int64, _ runtime.LayerOrigin) (io.ReadCloser, error) {
		return io.NopCloser(strings.NewReader(strings.Repeat("x", int(layer.Size)))), nil
	}
	if err := second.PullVia(ctx, ref, nil, corrupt, nil); err == nil {
		t.Fatal("a corrupt layer was accepted")
	}
	partial := func(ctx context.Context, layer ocispec.Descriptor, offset int64, _ runtime.LayerOrigin) (io.ReadCloser, error) {
		r, err := first.layersOf(sum.String())(ctx, layer, offset, nil)
		return io.NopCloser(io.MultiReader(io.LimitReader(r, 10), iotest.ErrReader(io.ErrClosedPipe))), err
	}
	if err := second.PullVia(ctx, ref, nil, partial, nil); !errors.Is(err, io.ErrClosedPipe) {
		t.Fatalf("an interrupted pull: %v", err)
	}
	resume := func(_ context.Context, _ ocispec.Descriptor, offset int64, origin runtime.LayerOrigin) (io.ReadCloser, error) {
		if offset != 10 {
			t.Errorf("the pull resumes at %d", offset)
		}
		return origin(offset)
	}
	if err := second.PullVia(ctx, ref, nil, resume, nil); err != nil {
		t.Fatal(err)
	}
	if i, err := second.InspectImage(ctx, ref); err != nil || i.ID != id {
		t.Errorf("%+v, %v", i, err)
	}
}

func FuzzParsePinned(f *testing.F) {
	f.Add("app:1@sha256:" + strings.Repeat("a", 64))
	f.Add("app:1")
	f.Fuzz(func(t *testing.T, ref string) {
		if pinned, err := parsePinned(ref); err == nil && !strings.HasSuffix(ref, "@"+pinned.Digest().String()) {
			t.Errorf("%q has the digest %s", ref, pinned.Digest())
		}
	})
}
