package images

import (
	"slices"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

func TestVolumesOfIndex(t *testing.T) {
	n, repository := newNode(t), shop(t)+"/db"
	database, err := mutate.Config(empty.Image, v1.Config{Volumes: map[string]struct{}{"/data": {}, "/logs": {}}})
	if err != nil {
		t.Fatal(err)
	}
	on := func(os string, image v1.Image) mutate.IndexAddendum {
		return mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: os, Architecture: "amd64"}}}
	}
	ref, err := name.ParseReference(repository)
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.WriteIndex(ref, mutate.AppendManifests(empty.Index, on("windows", empty.Image), on("linux", database))); err != nil {
		t.Fatal(err)
	}
	index, err := n.Distribution(t.Context(), repository, nil)
	if err != nil {
		t.Fatal(err)
	}
	image, err := n.Distribution(t.Context(), repository+"@"+index.Descriptor.Annotations[runtime.ManifestAnnotation], nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := runtime.DeclaredVolumes(image); !slices.Equal(got, []string{"/data", "/logs"}) {
		t.Errorf("the image declares %q", got)
	}
}
