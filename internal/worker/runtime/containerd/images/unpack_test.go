package images

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skep-dev/skep/internal/core/model"
)

// scripted is a snapshotter that calls stat for each lookup of a layer. Unpacking begins with one.
type scripted struct {
	unpacked
	stat func() error
}

func (s *scripted) Stat(ctx context.Context, key string) (snapshots.Info, error) {
	if s.stat != nil {
		if err := s.stat(); err != nil {
			return snapshots.Info{}, err
		}
	}
	return s.unpacked.Stat(ctx, key)
}

// An image has no name while it is unpacked, nor after that was cancelled.
func TestImageIsNamedAfterUnpacking(t *testing.T) {
	from := newNode(t)
	from.load(t, "app:1")
	ref, image := from.pinned(t, "app:1")
	img, _ := newImage(t)
	tag, err := name.NewTag("app:1")
	if err != nil {
		t.Fatal(err)
	}
	var saved bytes.Buffer
	if err := tarball.Write(tag, img, &saved); err != nil {
		t.Fatal(err)
	}
	for how, get := range map[string]func(context.Context, *node) error{
		"copy": func(ctx context.Context, n *node) error { return n.TakeImage(ctx, ref, from.from(image, nil), nil) },
		"load": func(ctx context.Context, n *node) error {
			_, err := n.Load(ctx, bytes.NewReader(saved.Bytes()))
			return err
		},
	} {
		t.Run(how, func(t *testing.T) {
			layers := new(scripted)
			n := newNodeWith(t, layers)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			layers.stat = func() error {
				if names := n.names(t); len(names) > 0 {
					t.Errorf("visible while it is unpacked: %v", names)
				}
				cancel()
				return ctx.Err()
			}
			if err := get(ctx, n); err == nil || ctx.Err() == nil {
				t.Fatalf("not cancelled while unpacking: %v", err)
			}
			layers.stat = nil
			if names := n.names(t); len(names) > 0 {
				t.Errorf("visible after the cancellation: %v", names)
			}
			if err := get(t.Context(), n); err != nil || len(n.names(t)) != 1 {
				t.Errorf("second attempt: %v, images %v", err, n.names(t))
			}
		})
	}
}

func TestEnsureUnpacked(t *testing.T) {
	layers := new(scripted)
	n := newNodeWith(t, layers)
	n.load(t, "app:1")
	ctx := n.ns(t.Context())
	i, err := n.Resolve(ctx, "app:1")
	if err != nil {
		t.Fatal(err)
	}
	// repair finds no snapshot, and unpacking the layer then returns result.
	repair := func(result error) error {
		t.Helper()
		calls := 0
		layers.stat = func() error {
			calls++
			if calls == 1 {
				return errdefs.ErrNotFound
			}
			return result
		}
		err := n.EnsureUnpacked(ctx, "app:1", i)
		if calls < 2 {
			t.Error("the image was not unpacked")
		}
		return err
	}
	if err := repair(nil); err != nil {
		t.Error(err)
	}
	full := errors.New("no space left on device")
	if err := repair(full); !errors.Is(err, full) || len(n.names(t)) != 1 {
		t.Errorf("an intact image must survive a full disk: %v, images %v", err, n.names(t))
	}
	if err := n.cfg.Client.ContentStore().Delete(ctx, i.manifest.Layers[0].Digest); err != nil {
		t.Fatal(err)
	}
	if err := repair(errors.New("no content")); model.KindOf(err) != model.NotFound || len(n.names(t)) != 0 {
		t.Errorf("an image without its layer must be removed: %v, images %v", err, n.names(t))
	}
}
