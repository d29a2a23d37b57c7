package agent

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

// A node pulls the images that its task mounts, and does not send one registry's password to another.
func TestImageMounts(t *testing.T) {
	of := func(image string) *api.Mount {
		return &api.Mount{Type: api.Mount_VOLUME, Source: image, Target: "/" + image, VolumeOptions: &api.Mount_VolumeOptions{
			Subpath: "sub", DriverConfig: &api.Driver{Name: imagespec.ImageVolumes},
		}}
	}
	login := &api.ContainerSpec_PullOptions{RegistryAuth: "secret"}
	c := &api.ContainerSpec{Image: "one.test/web", PullOptions: login, Mounts: []*api.Mount{
		of("one.test/assets"), {Type: api.Mount_VOLUME, Source: "data", Target: "/data"}, of("two.test/assets"),
	}}
	got := map[string]string{}
	for _, one := range imageSpecs(c) {
		got[one.GetImage()] = one.GetPullOptions().GetRegistryAuth()
	}
	if diff := cmp.Diff(map[string]string{"one.test/web": "secret", "one.test/assets": "secret", "two.test/assets": ""}, got); diff != "" {
		t.Errorf("images and their credentials (-want +got):\n%s", diff)
	}
	list, err := mounts(c.GetMounts()[:2])
	want := []mount.Mount{
		{Type: mount.TypeImage, Source: "one.test/assets", Target: "/one.test/assets", ImageOptions: &mount.ImageOptions{Subpath: "sub"}},
		{Type: mount.TypeVolume, Source: "data", Target: "/data"},
	}
	if diff := cmp.Diff(want, list); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
