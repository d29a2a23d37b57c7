// Containerd-shim-skep-v1 is Skep's containerd shim. containerd starts it; all it does
// is in package worker/runtime/shim. With the first argument "enter" it runs another
// program in a mount namespace of its own instead.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == shim.EnterCommand {
		fmt.Fprintln(os.Stderr, shim.Enter(os.Args[2:]))
		os.Exit(126)
	}
	// go-runc writes the environment of each exec to a temporary file, by default in /tmp. It can have secrets, so it
	// belongs beside containerd's socket, in the exec root.
	if address := os.Getenv("TTRPC_ADDRESS"); filepath.IsAbs(address) {
		_ = os.Setenv("XDG_RUNTIME_DIR", filepath.Dir(address)) // fails only for an invalid name or value
	}
	shim.Run(context.Background())
}
