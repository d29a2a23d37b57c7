// Package reason reads and writes the typed reasons in the status of tasks and nodes. Decisions depend on these codes, and
// never on the messages beside them. A status without a valid reason comes from a Docker Engine or an earlier version of
// Skep; legacy.go derives its codes from its text.
package reason

import (
	"errors"
	"hash/crc32"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
)

// Code is one reason. Its values are described in reasons.proto.
type Code = skepv1.StatusReason_Code

// The codes of tasks.
const (
	NoSuitableNode        = skepv1.StatusReason_CODE_NO_SUITABLE_NODE
	InsufficientResources = skepv1.StatusReason_CODE_INSUFFICIENT_RESOURCES
	NodeDown              = skepv1.StatusReason_CODE_NODE_DOWN
	VolumesHeld           = skepv1.StatusReason_CODE_VOLUMES_HELD
	VolumeNodeAway        = skepv1.StatusReason_CODE_VOLUME_NODE_AWAY
	VolumeNodeRequired    = skepv1.StatusReason_CODE_VOLUME_NODE_REQUIRED
	VolumeUndecided       = skepv1.StatusReason_CODE_VOLUME_UNDECIDED
	NoFreeAddress         = skepv1.StatusReason_CODE_NO_FREE_ADDRESS
	ImageUnavailable      = skepv1.StatusReason_CODE_IMAGE_UNAVAILABLE
	NotReady              = skepv1.StatusReason_CODE_NOT_READY
	RunsAsRoot            = skepv1.StatusReason_CODE_RUNS_AS_ROOT
	DirectoryMissing      = skepv1.StatusReason_CODE_DIRECTORY_MISSING
	NotListening          = skepv1.StatusReason_CODE_NOT_LISTENING
	OneAddress            = skepv1.StatusReason_CODE_ONE_ADDRESS
	PortUnreachable       = skepv1.StatusReason_CODE_PORT_UNREACHABLE
	NodeFault             = skepv1.StatusReason_CODE_NODE_FAULT
	Unhealthy             = skepv1.StatusReason_CODE_UNHEALTHY
	NeverHealthy          = skepv1.StatusReason_CODE_NEVER_HEALTHY
	FormerMount           = skepv1.StatusReason_CODE_FORMER_MOUNT
	NodeCannotStart       = skepv1.StatusReason_CODE_NODE_CANNOT_START
	OutOfMemory           = skepv1.StatusReason_CODE_OUT_OF_MEMORY
	NodeOutOfMemory       = skepv1.StatusReason_CODE_NODE_OUT_OF_MEMORY
	Killed                = skepv1.StatusReason_CODE_KILLED
	NoMemoryToOverlap     = skepv1.StatusReason_CODE_NO_MEMORY_TO_OVERLAP
	VolumeForbidsOverlap  = skepv1.StatusReason_CODE_VOLUME_FORBIDS_OVERLAP
)

// The codes of nodes.
const (
	MassOutage    = skepv1.StatusReason_CODE_MASS_OUTAGE
	ShutDown      = skepv1.StatusReason_CODE_SHUT_DOWN
	LeasesExpired = skepv1.StatusReason_CODE_LEASES_EXPIRED
)

// Reason says why a task or a node has its status. The zero value has no code.
type Reason struct {
	// Codes are sorted, and must not be modified.
	Codes []Code
	// Subject is the name of the network, for NoFreeAddress; the address and port, for OneAddress.
	Subject string
	// Output is the part of the text that quotes the output of a container, with the words that introduce it.
	Output string
	// MemoryHolders held the most memory, for a task that was killed because its node ran out of it.
	MemoryHolders []*skepv1.MemoryHolder
	// MemoryLimit is that of the task in bytes, for OutOfMemory. It is zero for none.
	MemoryLimit int64
}

// New returns a reason with some codes.
func New(codes ...Code) Reason { return Reason{}.With(codes...) }

// Has reports whether a reason has a code.
func (r Reason) Has(code Code) bool { return slices.Contains(r.Codes, code) }

// With returns a reason with more codes.
func (r Reason) With(codes ...Code) Reason {
	r.Codes = slices.Concat(r.Codes, codes)
	slices.Sort(r.Codes)
	r.Codes = slices.Compact(r.Codes)
	return r
}

// Without returns a reason without a code.
func (r Reason) Without(code Code) Reason {
	r.Codes = slices.DeleteFunc(slices.Clone(r.Codes), func(c Code) bool { return c == code })
	return r
}

// OfTask returns the reason for the status of a task, which may be nil.
func OfTask(t *api.Task) Reason { return OfStatus(t.GetStatus()) }

// OfStatus returns the reason for a task status, which may be nil.
func OfStatus(s *api.TaskStatus) Reason {
	if r, ok := decode(s.GetReason(), s.GetErr()); ok {
		return r
	}
	return ofLegacyTask(s)
}

// OfNode returns the reason for the status of a node, which may be nil.
func OfNode(n *api.Node) Reason {
	if r, ok := decode(n.GetStatus().GetReason(), n.GetStatus().GetMessage()); ok {
		return r
	}
	return ofLegacyNode(n.GetStatus().GetMessage())
}

// SetError gives a task status an error, which may be empty, and its reason.
func SetError(s *api.TaskStatus, text string, r Reason) { s.Err, s.Reason = text, encode(r, text) }

// SetMessage gives a node status a message, which may be empty, and its reason.
func SetMessage(s *api.NodeStatus, text string, r Reason) {
	s.Message, s.Reason = text, encode(r, text)
}

// encode also stores a reason without codes, so that a text that quotes a container's output is never parsed.
func encode(r Reason, text string) *skepv1.StatusReason {
	if len(r.Codes) == 0 && text == "" && r.Output == "" {
		return nil
	}
	return &skepv1.StatusReason{
		Codes: r.Codes, Subject: r.Subject, Output: r.Output, MemoryHolders: r.MemoryHolders, MemoryLimit: r.MemoryLimit,
		Checksum: crc32.ChecksumIEEE([]byte(text)),
	}
}

func decode(stored *skepv1.StatusReason, text string) (r Reason, ok bool) {
	if stored == nil || stored.GetChecksum() != crc32.ChecksumIEEE([]byte(text)) {
		return r, false
	}
	return Reason{stored.GetCodes(), stored.GetSubject(), stored.GetOutput(), stored.GetMemoryHolders(), stored.GetMemoryLimit()}, true
}

// reasonError is an error with the reason for the status that it causes.
type reasonError struct {
	error

	reason Reason
}

func (e reasonError) Unwrap() error { return e.error }

// Wrap adds a reason to an error, which must not be nil. Its text stays the same.
func Wrap(err error, r Reason) error { return reasonError{err, r} }

// OfError returns the reason that Wrap has added to an error, if any.
func OfError(err error) Reason {
	e, _ := errors.AsType[reasonError](err)
	return e.reason
}
