package imagespec

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// ImageVolumes is the volume driver for image mounts. SwarmKit has no mount type for them, so they are stored as
// volumes of this driver, named after the image. Skep nodes list it among their plugins, which keeps such tasks off
// other nodes.
const ImageVolumes = "skep-image"

// MountedImage returns the image of an image mount, or "" for other mounts.
func MountedImage(m *api.Mount) string {
	if m.GetType() != api.Mount_VOLUME || m.GetVolumeOptions().GetDriverConfig().GetName() != ImageVolumes {
		return ""
	}
	return m.GetSource()
}

// ImagesOf returns the images that a container needs: its own image and those that it mounts. It omits GitImage.
func ImagesOf(c *api.ContainerSpec) []string {
	var out []string
	if c.GetImage() != "" && c.GetImage() != model.GitImage {
		out = append(out, c.GetImage())
	}
	for _, m := range c.GetMounts() {
		if image := MountedImage(m); image != "" {
			out = append(out, image)
		}
	}
	return out
}
