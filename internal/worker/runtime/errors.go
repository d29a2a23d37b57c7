package runtime

import (
	"errors"
	"fmt"
	"time"
)

// ErrNotModified reports that a container was already in the requested state.
var ErrNotModified = errors.New("not modified")

// ErrRecreate is the cause of a start that failed because the container has lost files that it was created with, such
// as its secrets after a reboot. Its kind is Precondition.
var ErrRecreate = errors.New("recreate the container")

// LimitedError is the cause of a transfer that failed because of a registry's rate limit.
// Its kind is Exhausted.
type LimitedError struct {
	Registry string
	// After is how long the registry asks clients to wait before retrying.
	After time.Duration
	// Text is the registry's explanation; it may be empty.
	Text string
}

// Error names the registry and the retry delay.
func (l *LimitedError) Error() string {
	text := fmt.Sprintf("%s limits requests and wants none for %v", l.Registry, l.After.Round(time.Second))
	if l.Text != "" {
		text += ": " + l.Text
	}
	return text
}

// MountError reports that the file system of a volume could not be mounted. It may be transient: a server
// can come back, or a device can appear.
type MountError struct {
	Volume string
	// Slow is set if the mount is still in progress; a retry may find it complete.
	Slow bool
	// Text names the device and the reason, without passwords.
	Text string
}

// Error says what could not be mounted, and why.
func (m *MountError) Error() string { return m.Text }
