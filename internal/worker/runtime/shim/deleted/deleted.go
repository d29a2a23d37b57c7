// Package deleted ends the shim's program at once if containerd runs it to clean up after a task that its shim has
// already deleted.
//
// containerd does that for every task, and waits. Initializing the other packages and running the OCI runtime would take
// longer than the task's removal. Go initializes this package before most others, as long as it imports only package os.
package deleted

import "os"

// marker is an empty file in the bundle of a deleted task.
const marker = "/skep-deleted"

// Mark records that nothing is left of the task in a bundle.
func Mark(bundle string) error { return os.WriteFile(bundle+marker, nil, 0o600) }

func init() { //nolint:gochecknoinits // main would run after the initialization that this is to spare
	if isCleanupOfDeleted(os.Args) {
		os.Exit(0) //nolint:forbidigo // before main. containerd takes no output for an empty response
	}
}

func isCleanupOfDeleted(args []string) bool {
	for i, arg := range args {
		if arg == "-bundle" && i+1 < len(args) && args[len(args)-1] == "delete" {
			_, err := os.Stat(args[i+1] + marker)
			return err == nil
		}
	}
	return false
}
