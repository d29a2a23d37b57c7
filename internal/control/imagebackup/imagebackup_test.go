package imagebackup_test

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/imagebackup"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// node has blobs, and counts how often each is read.
type node struct {
	blobs map[digest.Digest][]byte
	reads map[digest.Digest]int
}

func (n node) add(data []byte) ocispec.Descriptor {
	n.blobs[digest.FromBytes(data)] = data
	return ocispec.Descriptor{Digest: digest.FromBytes(data), Size: int64(len(data))}
}

// image adds an index with a manifest of some layers, and with one of another platform that the node lacks.
func (n node) image(layers ...ocispec.Descriptor) digest.Digest {
	manifest, _ := json.Marshal(ocispec.Manifest{Config: n.add([]byte("{}")), Layers: layers})
	index, _ := json.Marshal(ocispec.Index{Manifests: []ocispec.Descriptor{n.add(manifest), {Digest: digest.FromString("other")}}})
	return n.add(index).Digest
}

func (n node) read(_ context.Context, blob digest.Digest, to io.Writer) (string, error) {
	n.reads[blob]++
	if n.blobs[blob] == nil {
		return "", model.Errorf(model.NotFound, "no such blob")
	}
	_, err := to.Write(n.blobs[blob])
	return ocispec.MediaTypeImageIndex, err
}

func TestImagesShareLayers(t *testing.T) {
	slow.Skip(t)
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	ctx := t.Context()
	repo, err := restic.Open(ctx, &skepv1.BackupRepository{Location: t.TempDir(), Path: backups.MarkerPath, Password: "x"}, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	list := func() []backups.Snapshot {
		all, err := repo.Prepare(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	n := node{map[digest.Digest][]byte{}, map[digest.Digest]int{}}
	base, app := n.add(bytes.Repeat([]byte("b"), 1<<20)), n.add(bytes.Repeat([]byte("a"), 1<<20))
	first, second := n.image(base, n.add([]byte("small"))), n.image(base, app)
	if err := imagebackup.Store(ctx, repo, list(), "swarm", first, n.read); err != nil {
		t.Fatal(err)
	}
	whole := n.blobs[app.Digest]
	n.blobs[app.Digest] = whole[:1000]
	if err := imagebackup.Store(ctx, repo, list(), "swarm", second, n.read); err == nil {
		t.Fatal("an image with a truncated layer was stored")
	}
	n.blobs[app.Digest] = whole
	if err := imagebackup.Store(ctx, repo, list(), "swarm", second, n.read); err != nil || n.reads[base.Digest] != 1 {
		t.Fatalf("%v; the common layer was read %d times", err, n.reads[base.Digest])
	}

	all := list()
	if ids := imagebackup.Unneeded(all, "another", nil); len(ids) > 0 {
		t.Errorf("another swarm would delete %s", ids)
	}
	unneeded := imagebackup.Unneeded(all, "swarm", []string{second.String()})
	if err := repo.Delete(ctx, unneeded); err != nil || len(unneeded) != 2 { // the first image, and the truncated layer
		t.Fatal(unneeded, err)
	}
	var archive bytes.Buffer
	stored, _ := imagebackup.Find(list(), "swarm", second.String())
	if err := imagebackup.Archive(ctx, repo, stored, "app:2", nil, &archive); err != nil {
		t.Fatal(err)
	}
	var rest bytes.Buffer
	other, _ := imagebackup.Find(all, "swarm", first.String())
	err = imagebackup.Archive(ctx, repo, stored, "app:2", []backups.Snapshot{other}, &rest)
	if err != nil || bytes.Contains(rest.Bytes(), n.blobs[base.Digest]) || !bytes.Contains(rest.Bytes(), n.blobs[app.Digest]) {
		t.Errorf("for a node with the first image, the archive has %d bytes: %v", rest.Len(), err)
	}
	files := map[string][]byte{}
	for in := tar.NewReader(&archive); ; {
		header, err := in.Next()
		if err != nil {
			break
		}
		files[strings.Replace(header.Name, "blobs/sha256/", "sha256:", 1)], _ = io.ReadAll(in)
	}
	for _, d := range []digest.Digest{second, base.Digest, app.Digest, digest.FromString("{}")} {
		if !bytes.Equal(files[d.String()], n.blobs[d]) {
			t.Errorf("the archive lacks %s: it has %s", d, slices.Sorted(maps.Keys(files)))
		}
	}
	if !bytes.Contains(files["index.json"], []byte("app:2")) {
		t.Errorf("the index is %s", files["index.json"])
	}
}
