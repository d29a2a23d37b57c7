package server_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// found makes a swarm whose managers know all kinds of records; its nodes get images from each other if
// copying.
func (d *daemon) found(t *testing.T, copying bool) {
	t.Helper()
	if _, err := d.Init(t.Context(), swarm.InitRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.state.Update(t.Context(), func(tx *store.Tx) error {
		for n := range tx.Snapshot().Nodes() {
			n = model.Clone(n)
			if copying {
				n.Description.Engine.Labels = map[string]string{imagespec.ImagesLabel: "true"}
			}
			if err := tx.Update(n); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// TestServiceOfALocalImage: a service gets the digest of an image that only this node has, also if the
// client asks no registry, and the swarm keeps the image. An image of a registry is left to the registry.
func TestServiceOfALocalImage(t *testing.T) {
	for name, test := range map[string]struct {
		image         string
		copying       bool
		query         bool
		pinned, kept  bool
		wantsWarnings bool
	}{
		"only here":                             {image: "busybox:latest", copying: true, query: true, pinned: true, kept: true},
		"only here, no registry asked":          {image: "busybox:latest", copying: true, pinned: true, kept: true},
		"on another node":                       {image: builtElsewhere, copying: true, query: true, pinned: true, kept: true},
		"on another node, no registry asked":    {image: builtElsewhere, copying: true, pinned: true, kept: true},
		"in a registry":                         {image: "example.test/web:1", copying: true, query: true, pinned: true},
		"in a registry that is not asked":       {image: "example.test/web:1", copying: true},
		"nowhere":                               {image: "absent:1", copying: true, query: true, wantsWarnings: true},
		"only here, but not all nodes can copy": {image: "busybox:latest", query: true, wantsWarnings: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDaemon(t, false)
			d.found(t, test.copying)
			c := clientOf(t, serveWithContainers(t, d))
			made, err := c.ServiceCreate(t.Context(), client.ServiceCreateOptions{QueryRegistry: test.query, Spec: swarm.ServiceSpec{
				Annotations: swarm.Annotations{Name: "web"}, TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: test.image}},
			}})
			if err != nil {
				t.Fatal(err)
			}
			image := d.state.View().Service(made.ID).GetSpec().GetTask().GetContainer().GetImage()
			if !strings.HasPrefix(image, test.image) || strings.Contains(image, "@sha256:") != test.pinned ||
				len(made.Warnings) > 0 != test.wantsWarnings {
				t.Errorf("image %s, warnings %q", image, made.Warnings)
			}
			if kept := imagecopies.Kept(d.state.View()); (kept[imagecopies.Digest(image)] != nil) != test.kept || len(kept) > 1 {
				t.Errorf("kept: %v", kept)
			}
		})
	}
}

// TestMountedImages: images that a service mounts get their digests, and are kept, if no registry has them. A plan
// sees them in the same way, so that it shows no change where there is none.
func TestMountedImages(t *testing.T) {
	d := newDaemon(t, false)
	d.found(t, true)
	server := serveWithContainers(t, d)
	spec := swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web"}, TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
		Image: "example.test/web:1", Mounts: []mount.Mount{
			{Type: mount.TypeImage, Source: "busybox:latest", Target: "/here"},
			{Type: mount.TypeImage, Source: builtElsewhere, Target: "/elsewhere"},
			{Type: mount.TypeImage, Source: "example.test/web:1", Target: "/registry"},
		},
	}}}
	made, err := clientOf(t, server).ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	kept := imagecopies.Kept(d.state.View())
	for i, m := range d.state.View().Service(made.ID).GetSpec().GetTask().GetContainer().GetMounts() {
		image, digest, pinned := strings.Cut(imagespec.MountedImage(m), "@")
		if local := i < 2; image != spec.TaskTemplate.ContainerSpec.Mounts[i].Source || pinned != local || (kept[digest] != nil) != local {
			t.Errorf("%s: pinned to %q, kept: %v", image, digest, kept)
		}
	}
	body, err := json.Marshal(map[string]any{"Services": []swarm.ServiceSpec{spec}})
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.Post(server.URL+"/skep/v1/plan", "application/json", bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if plan, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(plan), `"keep"`) {
		t.Errorf("%s, %v", plan, err)
	}
}
