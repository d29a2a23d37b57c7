package runtime

import (
	"errors"
	"fmt"
	"time"
)

// ErrNotModified says that a container was in the wanted state already.
var ErrNotModified = errors.New("not modified")

// LimitedError is the cause of a failed transfer when a registry answers fewer requests than it gets.
// Its kind is Exhausted.
type LimitedError struct {
	Registry string
	// After is how long the registry wants to be left alone.
	After time.Duration
	// Text is the registry's explanation; it may be empty.
	Text string
}

// Error says who wants to be left alone, and for how long.
func (l *LimitedError) Error() string {
	text := fmt.Sprintf("%s limits requests and wants none for %v", l.Registry, l.After.Round(time.Second))
	if l.Text != "" {
		text += ": " + l.Text
	}
	return text
}

// MountError is the cause if the file system of a volume could not be mounted. It may pass: a server that
// is away comes back, a device appears.
type MountError struct {
	Volume string
	// Slow is set if the mount goes on: whoever asks again may find it done.
	Slow bool
	// Text names the device and the reason, without passwords.
	Text string
}

// Error says what could not be mounted, and why.
func (m *MountError) Error() string { return m.Text }
