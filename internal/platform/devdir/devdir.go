// Package devdir recognizes the nodes of `skep dev` by their directories, DIR/NAME/NODE. The host has no route to such a
// node and would send its packets to the gateway, so hints must not name its address.
//
// It has no state and only reads files. Package devnet creates the directories; unlike that, this one builds on every
// system.
package devdir

import (
	"os"
	"path/filepath"
)

const (
	// DefaultDir is the default of `skep dev --dir`.
	DefaultDir = "/var/lib/skep-dev"
	// DefaultName is the default of `skep dev --name`.
	DefaultName = "dev"
	// SwarmFile is the file in DIR/NAME that describes a swarm.
	SwarmFile = "swarm.json"
)

// InNode reports whether path, a daemon's socket or data root, belongs to a node of a dev swarm.
func InNode(path string) bool {
	_, err := os.Stat(filepath.Join(path, "..", "..", SwarmFile))
	return err == nil
}

// Exec returns the prefix, with a final space, that runs a command in the network of the node that path belongs to.
// It returns "" unless InNode(path).
func Exec(path string) string {
	if !InNode(path) {
		return ""
	}
	node := filepath.Dir(path)
	swarm := filepath.Dir(node)
	command := "skep dev exec "
	if name := filepath.Base(swarm); name != DefaultName {
		command += "--name " + name + " "
	}
	if dir := filepath.Dir(swarm); dir != DefaultDir {
		command += "--dir " + dir + " "
	}
	return command + filepath.Base(node) + " "
}
