package netspec

import "github.com/skep-dev/skep/internal/core/model"

// MeshSourceLabel selects the source address that tasks see on routing mesh ports. On a service, it applies to that
// service's ports; on the ingress network, it is the default for services without the label. As an engine label, it
// reports whether the node supports preserving client addresses.
const MeshSourceLabel = "skep.mesh.source"

// The values of MeshSourceLabel: the client's address, or the entry node's.
const (
	MeshSourceKeep       = "keep"
	MeshSourceMasquerade = "masquerade"
)

// CheckMeshSource returns an error if MeshSourceLabel is set to an invalid value.
func CheckMeshSource(labels map[string]string) error {
	v, ok := labels[MeshSourceLabel]
	if !ok || v == MeshSourceKeep || v == MeshSourceMasquerade {
		return nil
	}
	return model.Errorf(model.Invalid,
		"label %s=%q: must be %s (tasks see the client's address at published ports) or %s (they see the entry node's)",
		MeshSourceLabel, v, MeshSourceKeep, MeshSourceMasquerade)
}
