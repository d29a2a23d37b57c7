package runtime

import "time"

// OOMKill describes the kill of a container's process for lack of memory. The zero value is none.
type OOMKill struct {
	At time.Time
	// OfNode is set if the node ran out of memory, and not the container's limit.
	OfNode bool
	// Held estimates the bytes that the container held before the kill.
	Held int64
}
