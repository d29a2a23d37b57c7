package images

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/pkg/epoch"
)

// nameInArchive returns an archive of an image of a node, whose index gives it a name as it is.
func (n *node) nameInArchive(t *testing.T, id, name string) io.Reader {
	t.Helper()
	i, err := n.Resolve(n.ns(t.Context()), id)
	if err != nil {
		t.Fatal(err)
	}
	target := i.target
	target.Annotations = map[string]string{images.AnnotationImageName: name}
	var b bytes.Buffer
	if err := archive.Export(n.ns(t.Context()), n.cfg.Client.ContentStore(), &b, archive.WithManifest(target)); err != nil {
		t.Fatal(err)
	}
	return &b
}

// TestArchiveWithShortName: a recovered image and the next build both had the name, and lookups found either.
func TestArchiveWithShortName(t *testing.T) {
	source, n := newNode(t), newNode(t)
	old := source.load(t, "other:1")
	if _, err := n.Load(t.Context(), source.nameInArchive(t, old, "web:latest")); err != nil {
		t.Fatal(err)
	}
	if i, err := n.Resolve(n.ns(t.Context()), "web"); err != nil || i.ID != old {
		t.Fatal(i, err)
	}
	built := n.load(t, "web:latest")
	if names := n.names(t); len(names) != 2 || len(names[old]) > 0 || !slices.Equal(names[built], []string{"web:latest"}) {
		t.Errorf("the names are %q; the build is %s", names, built)
	}
}

func TestRepairNames(t *testing.T) {
	for _, built := range []string{"never", "before", "after"} {
		t.Run("built "+built, func(t *testing.T) {
			n := newNode(t)
			ctx, store := n.ns(t.Context()), n.cfg.Client.ImageService()
			recovered := n.load(t, "other:1")
			img, err := store.Get(ctx, "docker.io/library/other:1")
			if err != nil {
				t.Fatal(err)
			}
			at, want := time.Now().Add(-time.Hour).UTC(), map[string][]string{recovered: {"web:latest"}}
			switch built {
			case "before":
				at, want[n.load(t, "web:latest")] = at.Add(2*time.Hour), nil
			case "after":
				want[recovered], want[n.load(t, "web:latest")] = nil, []string{"web:latest"}
			}
			_, err = store.Create(epoch.WithSourceDateEpoch(ctx, &at), images.Image{Name: "web:latest", Target: img.Target})
			if err := errors.Join(err, store.Delete(ctx, img.Name)); err != nil {
				t.Fatal(err)
			}
			if _, err := n.takeInventory(ctx); err != nil {
				t.Fatal(err)
			}
			if err := n.RepairNames(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := n.names(t); !maps.EqualFunc(got, want, slices.Equal) {
				t.Errorf("the names are %q, want %q", got, want)
			}
			if named, err := store.Get(ctx, "docker.io/library/web:latest"); err != nil || built != "after" && !named.UpdatedAt.Equal(at) {
				t.Errorf("the name is from %v, want %v: %v", named.UpdatedAt, at, err)
			}
			if gone, err := n.takeInventory(ctx); err != nil || len(gone) > 0 {
				t.Errorf("%q count as lost: %v", gone, err)
			}
		})
	}
}
