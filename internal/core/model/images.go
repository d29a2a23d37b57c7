package model

import (
	"regexp"

	"github.com/skep-dev/skep/api"
)

// ImagesLabel is the engine label that is "true" if the node can fetch images that are in no registry from other
// nodes.
const ImagesLabel = "skep.images"

// TakesImages reports whether a node can fetch images from other nodes.
func TakesImages(d *api.NodeDescription) bool {
	return d.GetEngine().GetLabels()[ImagesLabel] == "true"
}

// LayersPortLabel is the engine label with the TCP port on which a node serves image layers to other nodes.
const LayersPortLabel = "skep.layers-port"

var imageID = regexp.MustCompile(`^(sha256:)?[0-9a-f]+(@.*)?$`)

// MayBeImageID reports whether a node may take the name in an image reference for an image's ID, or a prefix of it.
func MayBeImageID(ref string) bool { return imageID.MatchString(ref) }
