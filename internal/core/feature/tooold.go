package feature

import (
	"cmp"
	"fmt"
)

// TooOldError reports that a manager's version is too old to read the swarm's state.
type TooOldError struct {
	// Swarm is the swarm's level, or 0 if the error is about undecodable data.
	Swarm Level
	// Knows is the level that this manager supports.
	Knows Level
	// Since is the oldest version of Skep that is new enough, "" if that is not known.
	Since string
	// Unread describes the data that could not be decoded; "" for a level mismatch.
	Unread string
}

// Error says what to do on the node.
func (e *TooOldError) Error() string {
	return fmt.Sprintf("this version of Skep is too old for its swarm (%s): install %s on this node. Until then it cannot act as a manager. "+
		"Its containers keep running, and its data is unchanged", e.Why(), e.Install())
}

// Why describes what this version does not support.
func (e *TooOldError) Why() string {
	return cmp.Or(e.Unread, fmt.Sprintf("it supports feature level %d, but the swarm is at level %d", e.Knows, e.Swarm))
}

// Install names the version to install, as precisely as it is known.
func (e *TooOldError) Install() string {
	if e.Since == "" {
		return "the version of Skep that the other managers run"
	}
	return "Skep " + e.Since + " or newer"
}
