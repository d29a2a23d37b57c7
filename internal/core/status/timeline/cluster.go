package timeline

import (
	"bytes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
)

// cluster notes the beginning and the end of a rotation of the root CA.
func (d *deriver) cluster(old, c *api.Cluster) {
	if old == nil || c == nil {
		return
	}
	before, after := old.GetRootCa(), c.GetRootCa()
	switch next := after.GetRootRotation(); {
	case next != nil && !bytes.Equal(next.GetCaCert(), before.GetRootRotation().GetCaCert()):
		d.add(new(skepv1.Event), "ca-rotation-started", Info, "Rotation of the root CA started")
	case next != nil || before.GetRootRotation() == nil:
	case bytes.Equal(after.GetCaCert(), before.GetCaCert()):
		d.add(new(skepv1.Event), "ca-rotation-canceled", Info, "Rotation of the root CA canceled")
	default:
		d.add(new(skepv1.Event), "ca-rotation-completed", Info, "Rotation of the root CA completed")
	}
}
