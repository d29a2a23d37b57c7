//go:build !linux

package cmdutil

// Checks is unused on systems that cannot run a node.
type Checks func()
