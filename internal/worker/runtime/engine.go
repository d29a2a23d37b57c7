package runtime

import (
	"context"

	"github.com/skep-dev/skep/internal/platform/plugin"
)

// Engine is everything a runtime does. Consumers declare the part they use.
type Engine interface { //nolint:interfacebloat // the union of the interfaces below
	Containers
	Restarter
	Connector
	Inspector
	Streams
	AttachWaiter
	ExecController
	PortDialer
	Pauser
	Images
	ImageEditor
	Registries
	ImageSharer
	Volumes
	VolumeIdentifier
	VolumeContents
	VolumeTransfers
	VolumeGuard
	Info(ctx context.Context) (Info, error)
	// Halt stops all running containers with their stop signals and grace periods, for a daemon shutdown.
	// They do not count as stopped by a user: the next daemon applies their restart policy.
	// Containers of tasks get the error lifecycle.NodeShutDown.
	Halt(ctx context.Context) error
	// Run supervises the runtime (its containerd, health checks, log rotation, exit
	// events) until ctx ends. Containers outlive it.
	Run(ctx context.Context) error
}

// Info describes the runtime for `docker info`, `docker version` and the node description.
type Info struct {
	ContainerdVersion string
	RuntimeName       string // runc or crun
	RuntimeVersion    string
	StorageDriver     string
	LogDriver         string // of containers that name none
	CgroupVersion     string // "1" or "2"
	CgroupDriver      string
	NCPU              int
	MemTotal          int64
	Architecture      string // as uname prints it, x86_64
	KernelVersion     string
	OperatingSystem   string
	BootID            string // changes when the host reboots; empty if it is unknown
	Warnings          []string
	// Protections are the security features, from nodespec.Protections, that confine containers by default.
	Protections []string
	// SeccompProfile is the file of the default seccomp profile, "unconfined", or empty for the built-in one.
	SeccompProfile string
	// CDIDevices are the devices of the machine that containers can ask for by name, sorted:
	// vendor.com/class=name.
	CDIDevices []string
	// LimitsStorage is set if the node can limit what containers write to their own file systems.
	LimitsStorage bool
	// UserNamespaces is set if the node can run containers in user namespaces.
	UserNamespaces bool
	// Plugins are the plugins that respond, sorted by name.
	Plugins []plugin.Plugin
}
