package images

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// savedImage is an image for several platforms, as Docker's containerd image store saves it.
type savedImage struct {
	files map[string][]byte
	index ocispec.Descriptor
	// blobs are the manifest, the configuration and the layer for each platform.
	blobs map[string][]ocispec.Descriptor
}

// compatiblePlatform is another platform that this machine can run, and that official images list.
func compatiblePlatform() string {
	if platforms.DefaultSpec().Architecture == "arm64" {
		return "linux/arm/v7"
	}
	return "linux/386"
}

// newSavedImage returns an image with an attestation, whose index lists some platforms.
func newSavedImage(t *testing.T, name string, listed ...string) *savedImage {
	t.Helper()
	s, version := &savedImage{files: map[string][]byte{}, blobs: map[string][]ocispec.Descriptor{}}, specs.Versioned{SchemaVersion: 2}
	encode := func(v any) []byte {
		data, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	add := func(mediaType string, data []byte) ocispec.Descriptor {
		d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}
		s.files["blobs/sha256/"+d.Digest.Encoded()] = data
		return d
	}
	index := ocispec.Index{Versioned: version, MediaType: ocispec.MediaTypeImageIndex}
	for _, text := range append(slices.Clone(listed), "unknown/unknown") {
		platform := platforms.MustParse(text)
		layer := add(ocispec.MediaTypeImageLayer, tarOf(t, map[string][]byte{"platform": []byte(text)}))
		config := add(ocispec.MediaTypeImageConfig,
			encode(ocispec.Image{Platform: platform, RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}}}))
		manifest := add(ocispec.MediaTypeImageManifest, encode(ocispec.Manifest{
			Versioned: version, MediaType: ocispec.MediaTypeImageManifest, Config: config, Layers: []ocispec.Descriptor{layer},
		}))
		manifest.Platform = &platform
		if platform.OS == "unknown" {
			manifest.Annotations = map[string]string{attestedAnnotation: index.Manifests[0].Digest.String()}
		}
		index.Manifests, s.blobs[text] = append(index.Manifests, manifest), []ocispec.Descriptor{manifest, config, layer}
	}
	s.index = add(ocispec.MediaTypeImageIndex, encode(index))
	s.index.Annotations = map[string]string{images.AnnotationImageName: name}
	s.files["oci-layout"] = []byte(`{"imageLayoutVersion":"1.0.0"}`)
	s.files["index.json"] = encode(ocispec.Index{Versioned: version, Manifests: []ocispec.Descriptor{s.index}})
	return s
}

// without returns the archive of the image without some blobs.
func (s *savedImage) without(t *testing.T, omitted ...ocispec.Descriptor) *bytes.Reader {
	t.Helper()
	files := maps.Clone(s.files)
	for _, d := range omitted {
		delete(files, "blobs/sha256/"+d.Digest.Encoded())
	}
	return bytes.NewReader(tarOf(t, files))
}

func tarOf(t *testing.T, files map[string][]byte) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(files[name]))})
		if _, failed := w.Write(files[name]); errors.Join(err, failed) != nil {
			t.Fatal(err, failed)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// An index that lists absent platforms loads, and keeps its digest in archives and on other nodes.
func TestPartialIndex(t *testing.T) {
	n, ctx, own, other := newNode(t), t.Context(), platforms.DefaultString(), compatiblePlatform()
	ref := shop(t) + "/db:1"
	saved := newSavedImage(t, ref, other, own, "linux/s390x")
	id, index := saved.blobs[own][1].Digest.String(), saved.index.Digest.String()
	if _, err := n.Load(ctx, saved.without(t, slices.Concat(saved.blobs[other], saved.blobs["linux/s390x"])...)); err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	if err := n.Save(ctx, []string{ref}, &archive); err != nil {
		t.Fatal(err)
	}
	loaded, copied := newNode(t), newNode(t)
	if _, err := loaded.Load(ctx, &archive); err != nil {
		t.Fatal(err)
	}
	if err := copied.TakeImage(ctx, ref+"@"+index, n.from(index, nil), nil); err != nil {
		t.Fatal(err)
	}
	for name, node := range map[string]*node{"first": n, "loaded": loaded, "copied": copied} {
		if i, err := node.InspectImage(ctx, ref+"@"+index); err != nil || i.ID != id {
			t.Errorf("%s node: %+v, %v", name, i, err)
		}
		found, pulled, err := node.LocalImage(ctx, ref+"@"+index)
		if err != nil || pulled || len(found.Platforms) != 1 || !platforms.OnlyStrict(platforms.DefaultSpec()).Match(found.Platforms[0]) {
			t.Errorf("%s node: %+v, pulled: %v, %v", name, found, pulled, err)
		}
	}
	manifests, err := n.ImageManifests(ctx)
	if err != nil || len(manifests[id]) != 4 || manifests[id][0].Available || !manifests[id][1].Available {
		t.Errorf("%+v, %v", manifests, err)
	}
	if err := n.Push(ctx, ref, "", nil, nil); err != nil {
		t.Error(err)
	}
	if _, _, err := n.PruneImages(ctx, runtime.PruneOptions{All: true}); err != nil || len(n.names(t)) > 0 {
		t.Errorf("after a prune: %v, %v", n.names(t), err)
	}
}

// A push of a partial index sends this machine's image, also if it has one for a compatible platform.
func TestPushOfPartialIndex(t *testing.T) {
	n, ctx, own := newNode(t), t.Context(), platforms.DefaultString()
	ref := shop(t) + "/db:1"
	saved := newSavedImage(t, ref, own, compatiblePlatform(), "linux/s390x")
	if _, err := n.Load(ctx, saved.without(t, saved.blobs["linux/s390x"]...)); err != nil {
		t.Fatal(err)
	}
	if err := n.Push(ctx, ref, "", nil, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := n.Digest(ctx, ref, nil); err != nil || got != saved.blobs[own][0].Digest.String() {
		t.Errorf("the registry has %s, want %s: %v", got, saved.blobs[own][0].Digest, err)
	}
}

func TestIncompleteArchiveNamesWhatItLacks(t *testing.T) {
	const ref = "docker.io/library/db:1"
	own, other := platforms.DefaultString(), compatiblePlatform()
	saved := newSavedImage(t, ref, own, other)
	config, layer := saved.blobs[own][1], saved.blobs[own][2]
	for name, c := range map[string]struct {
		archive *bytes.Reader
		want    string
	}{
		"platform":          {saved.without(t, saved.blobs[own]...), "this machine's platform " + own + " (it has " + other + ")"},
		"unlisted platform": {newSavedImage(t, ref, "linux/s390x").without(t), "this machine's platform " + own + " (it has linux/s390x)"},
		"layer":             {saved.without(t, layer), "layer " + layer.Digest.String() + " is missing"},
		"configuration":     {saved.without(t, config), "configuration " + config.Digest.String() + " is missing"},
		"index":             {saved.without(t, saved.index), "manifest " + saved.index.Digest.String() + " is missing"},
	} {
		n := newNode(t)
		_, err := n.Load(t.Context(), c.archive)
		if model.KindOf(err) != model.Invalid || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), ref) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		if names := n.names(t); len(names) > 0 {
			t.Errorf("%s: %v were loaded", name, names)
		}
	}
}
