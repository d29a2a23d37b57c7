package model

import "strings"

// ownPrefix is the name prefix of the kinds and resources that hold Skep's internal state.
const ownPrefix = "skep."

// IsOwn reports whether the name of a kind or resource is reserved for Skep's internal state. It ignores case.
func IsOwn(name string) bool {
	return len(name) >= len(ownPrefix) && strings.EqualFold(name[:len(ownPrefix)], ownPrefix)
}
