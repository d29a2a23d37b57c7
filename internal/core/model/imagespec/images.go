package imagespec

import (
	"regexp"
	"strings"

	"github.com/skep-dev/skep/api"
)

// ImagesLabel is the engine label that is "true" if the node can fetch images that are in no registry from other
// nodes.
const ImagesLabel = "skep.images"

// TakesImages reports whether a node can fetch images from other nodes.
func TakesImages(d *api.NodeDescription) bool {
	return d.GetEngine().GetLabels()[ImagesLabel] == "true"
}

// LayersPortLabel is the engine label with the TCP port on which a node serves image layers to other nodes, and
// receives volumes from them.
const LayersPortLabel = "skep.layers-port"

// PeerAddr returns the address at which other nodes connect to a node for layers and volumes, or "" if it accepts none.
func PeerAddr(n *api.Node) string {
	host, port := n.GetStatus().GetAddr(), n.GetDescription().GetEngine().GetLabels()[LayersPortLabel]
	if host == "" || port == "" {
		return ""
	}
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + port
}

var imageID = regexp.MustCompile(`^(sha256:)?[0-9a-f]+(@.*)?$`)

// MayBeImageID reports whether a node may take the name in an image reference for an image's ID, or a prefix of it.
func MayBeImageID(ref string) bool { return imageID.MatchString(ref) }
