package images

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// pinned returns the reference with digest of an image.
func (n *node) pinned(t *testing.T, ref string) (name, digest string) {
	t.Helper()
	i, err := n.InspectImage(t.Context(), ref)
	if err != nil || len(i.RepoDigests) != 1 {
		t.Fatalf("%+v, %v", i, err)
	}
	_, digest, _ = strings.Cut(i.RepoDigests[0], "@")
	return ref + "@" + digest, digest
}

// from is the source of one image on another node. asked receives each request with its offset.
func (n *node) from(image string, asked map[string]int64) runtime.ImageSource {
	return func(ctx context.Context, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
		if asked != nil {
			asked[file] = offset
		}
		return n.ImageFile(ctx, image, file, offset)
	}
}

// A node copies an image from another with the same ID and digest, and requests nothing twice.
func TestTakeImage(t *testing.T) {
	from, to := newNode(t), newNode(t)
	ctx := t.Context()
	id := from.load(t, "app:1")
	ref, image := from.pinned(t, "app:1")
	asked := map[string]int64{}
	if err := to.TakeImage(ctx, ref, from.from(image, asked), nil); err != nil {
		t.Fatal(err)
	}
	if i, err := to.InspectImage(ctx, ref); err != nil || i.ID != id || len(asked) != 3 {
		t.Errorf("%+v, %v, asked for %v", i, err, asked)
	}
	clear(asked)
	if err := to.TakeImage(ctx, ref, from.from(image, asked), nil); err != nil || len(asked) != 1 {
		t.Errorf("again: %v, asked for %v", err, asked)
	}
	// The receiving node can serve it in turn.
	third := newNode(t)
	if err := third.TakeImage(ctx, ref, to.from(image, nil), nil); err != nil {
		t.Error(err)
	}
	gone := model.Errorf(model.Unavailable, "No such image: it is nowhere")
	if err := newNode(t).TakeImage(ctx, ref, func(context.Context, string, int64) (ocispec.Descriptor, io.ReadCloser, error) {
		return ocispec.Descriptor{}, nil, gone
	}, nil); !errors.Is(err, gone) || err.Error() != gone.Error() {
		t.Errorf("%v", err)
	}
	other, _ := from.pinned(t, from.load(t, "other:1")[7:])
	for what, c := range map[string]struct {
		image, file string
		offset      int64
		want        model.Kind
	}{
		"no such image":        {strings.Replace(image, image[7:11], "0000", 1), image, 0, model.NotFound},
		"file of another":      {image, other[strings.Index(other, "@")+1:], 0, model.NotFound},
		"beyond the end":       {image, image, 1 << 40, model.Invalid},
		"before the beginning": {image, image, -1, model.Invalid},
		"no digest":            {"app:1", "../../etc/passwd", 0, model.NotFound},
	} {
		if _, _, err := from.ImageFile(ctx, c.image, c.file, c.offset); model.KindOf(err) != c.want {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := to.TakeImage(ctx, "app:1", from.from(image, nil), nil); model.KindOf(err) != model.Invalid {
		t.Errorf("without digest: %v", err)
	}
}

// layer returns the digest and size of an image's only layer.
func (n *node) layer(t *testing.T, ref string) ocispec.Descriptor {
	t.Helper()
	i, err := n.Resolve(n.ns(t.Context()), ref)
	if err != nil {
		t.Fatal(err)
	}
	return i.manifest.Layers[0]
}

// Data received before an interruption is not sent again.
func TestTakeImageResumes(t *testing.T) {
	from, to := newNode(t), newNode(t)
	from.load(t, "app:1")
	ref, image := from.pinned(t, "app:1")
	layer := from.layer(t, "app:1")
	broken := errors.New("the connection broke")
	err := to.TakeImage(t.Context(), ref, func(ctx context.Context, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
		d, r, err := from.ImageFile(ctx, image, file, offset)
		if err != nil || file != layer.Digest.String() {
			return d, r, err
		}
		part := make([]byte, 10)
		if _, err := io.ReadFull(r, part); err != nil {
			return d, nil, err
		}
		return d, io.NopCloser(io.MultiReader(bytes.NewReader(part), failing{broken})), r.Close()
	}, nil)
	if !errors.Is(err, broken) || !strings.HasPrefix(err.Error(), "copying from another node was interrupted: ") {
		t.Fatalf("%v", err)
	}
	asked := map[string]int64{}
	if err := to.TakeImage(t.Context(), ref, from.from(image, asked), nil); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(map[string]int64{image: 0, layer.Digest.String(): 10}, asked); d != "" {
		t.Error(d)
	}
}

type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

// TestTakeImageDamaged: neither a wrong file nor one that was damaged on the other node's disk arrives, and
// the latter is not offered again.
func TestTakeImageDamaged(t *testing.T) {
	from, to := newNode(t), newNode(t)
	from.load(t, "app:1")
	ref, image := from.pinned(t, "app:1")
	layer := from.layer(t, "app:1")
	wrong := func(ctx context.Context, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
		d, r, err := from.ImageFile(ctx, image, file, offset)
		if err != nil || file != layer.Digest.String() {
			return d, r, err
		}
		return d, io.NopCloser(bytes.NewReader(make([]byte, d.Size))), r.Close()
	}
	if err := to.TakeImage(t.Context(), ref, wrong, nil); err == nil {
		t.Error("wrong bytes: no error")
	}
	// The download does not resume from corrupt data.
	third := newNode(t)
	if err := third.TakeImage(t.Context(), ref, wrong, nil); err == nil {
		t.Error("wrong bytes: no error")
	}
	if err := third.TakeImage(t.Context(), ref, from.from(image, nil), nil); err != nil {
		t.Error(err)
	}
	blob := filepath.Join(from.dir, "content/blobs/sha256", layer.Digest.Encoded())
	data, err := os.ReadFile(blob)
	if err != nil {
		t.Fatal(err)
	}
	data[len(data)/2] ^= 1
	if err := os.Chmod(blob, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(blob, data, 0o600); err != nil {
		t.Fatal(err)
	}
	_, r, err := from.ImageFile(t.Context(), image, layer.Digest.String(), 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, r); err == nil || !strings.Contains(err.Error(), "is damaged") {
		t.Errorf("read a damaged layer: %v", err)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
	if _, _, err := from.ImageFile(t.Context(), image, image, 0); model.KindOf(err) != model.NotFound {
		t.Errorf("image without its layer: %v", err)
	}
	if _, err := to.InspectImage(t.Context(), ref); model.KindOf(err) != model.NotFound {
		t.Errorf("%v", err)
	}
}

// TestPinnedImageStays: a service finds its image also when a new build has taken the tag. Without services,
// the digest goes with the last tag.
func TestPinnedImageStays(t *testing.T) {
	n := newNode(t)
	ctx := t.Context()
	old := n.load(t, "app:1")
	ref, _ := n.pinned(t, "app:1")
	if err := n.PinImage(ctx, ref); err != nil {
		t.Fatal(err)
	}
	next := n.load(t, "app:1")
	if i, err := n.InspectImage(ctx, ref); err != nil || i.ID != old {
		t.Errorf("%+v, %v", i, err)
	}
	if err := n.PinImage(ctx, "other@"+
		strings.Replace(copyDigest(ref), "sha256:", "sha256:0000", 1)[:71]); model.KindOf(err) != model.NotFound {
		t.Errorf("%v", err)
	}
	ref, _ = n.pinned(t, "app:1")
	if err := n.PinImage(ctx, ref); err != nil {
		t.Fatal(err)
	}
	if gone, err := n.RemoveImage(ctx, "app:1", false); err != nil || len(gone) != 3 || gone[2].Deleted != next {
		t.Errorf("%+v, %v", gone, err)
	}
}

func copyDigest(ref string) string { return ref[strings.Index(ref, "@")+1:] }

// Images that services need are neither pruned nor removed when unused. While the managers have not reported which
// those are, only images from registries are removed.
func TestNeededImagesStay(t *testing.T) {
	from, n := newNode(t), newNode(t)
	ctx := t.Context()
	from.load(t, "app:1")
	from.load(t, "app:2")
	var ids, pins []string
	for _, ref := range []string{"app:1", "app:2"} {
		ref, image := from.pinned(t, ref)
		if err := n.TakeImage(ctx, ref, from.from(image, nil), nil); err != nil {
			t.Fatal(err)
		}
		i, err := n.InspectImage(ctx, ref)
		if err != nil {
			t.Fatal(err)
		}
		ids, pins = append(ids, i.ID), append(pins, image)
	}
	wantIDs := func(what string, want ...string) {
		t.Helper()
		want, got := slices.Sorted(slices.Values(want)), slices.Sorted(maps.Keys(n.names(t)))
		if !cmp.Equal(want, got) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	n.KeepImages(func(context.Context, []string) ([]string, error) { return nil, errors.New("no manager") })
	for range 3 {
		if err := n.countUnused(ctx, time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := n.PruneImages(ctx, runtime.PruneOptions{All: true}); err != nil {
		t.Error(err)
	}
	wantIDs("no response", ids...)
	n.KeepImages(func(context.Context, []string) ([]string, error) { return pins[:1], nil })
	if gone, _, err := n.PruneImages(ctx, runtime.PruneOptions{All: true}); err != nil || len(gone) == 0 {
		t.Errorf("%v, %v", gone, err)
	}
	wantIDs("one is needed", ids[0])
	if _, err := n.RemoveImage(ctx, ids[0], false); model.KindOf(err) != model.Conflict ||
		!strings.Contains(err.Error(), "a service of the swarm needs it") {
		t.Errorf("%v", err)
	}
	n.KeepImages(func(context.Context, []string) ([]string, error) { return nil, nil })
	if err := n.countUnused(ctx, time.Hour); err != nil {
		t.Fatal(err)
	}
	wantIDs("none is needed")
}
