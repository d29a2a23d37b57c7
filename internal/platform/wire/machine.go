package wire

import "time"

// Machine is a node's environment: its network and clock. The zero value uses the host's.
type Machine struct {
	// Network carries the node's connections; nil means TCP.
	Network Network
	// Clock returns the time used to validate certificates; nil means time.Now.
	Clock func() time.Time
}

// Now returns the current time of m's clock. Timers do not use this clock.
func (m Machine) Now() time.Time {
	if m.Clock == nil {
		return time.Now()
	}
	return m.Clock()
}
