package archive

import (
	"encoding/binary"

	"github.com/skep-dev/skep/internal/worker/userns"
)

// The value of capabilityXattr starts with flags and a revision. Revision 3 appends the host ID of the root user that the
// capabilities are valid for; see capabilities(7).
const (
	capabilitySize       = 20 // of revision 2
	capabilityRevisionAt = 3
)

// hostCapability binds file capabilities from an archive to the root of a user namespace.
func hostCapability(value []byte, m userns.Mapping) []byte {
	if m.IsZero() || len(value) != capabilitySize {
		return value
	}
	value[capabilityRevisionAt] = 3
	return binary.LittleEndian.AppendUint32(value, m.UID)
}

// containerCapability reverses hostCapability.
func containerCapability(value []byte, m userns.Mapping) []byte {
	if m.IsZero() || len(value) != capabilitySize+4 || binary.LittleEndian.Uint32(value[capabilitySize:]) != m.UID {
		return value
	}
	value[capabilityRevisionAt] = 2
	return value[:capabilitySize]
}
