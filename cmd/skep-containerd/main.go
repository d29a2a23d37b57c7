// Command skep-containerd is the containerd that the daemon starts for itself: containerd's own
// program with the plugins that Skep uses. Its version is that of the library in go.mod. It has a
// distinct name so that it never shadows a containerd that other software uses.
package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/containerd/containerd/v2/cmd/containerd/command"
	"github.com/containerd/containerd/v2/version"

	"github.com/skep-dev/skep/internal/platform/memory"
)

func main() {
	runtime.MemProfileRate = 0 // no plugin serves profiles, and each sample would keep a page in memory
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == version.Package {
				version.Version = module.Version
			}
		}
	}
	registerDiffer()
	go memory.Spare(context.Background())
	if err := command.App().Run(context.Background(), os.Args); err != nil {
		fmt.Fprintln(os.Stderr, "skep-containerd: "+err.Error())
		os.Exit(1)
	}
}
