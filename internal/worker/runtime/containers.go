package runtime

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"
)

// Containers creates containers and manages their lifecycle.
// An id argument is a full id, a name (with or without slash) or a unique id prefix.
type Containers interface {
	// Create prepares a container from an image that is present and returns its
	// full id (64 hex digits). NotFound "No such image: X" when it is not.
	Create(ctx context.Context, opts CreateOptions) (id string, warnings []string, err error)
	// Start starts a created or exited container. It returns ErrNotModified when the
	// container runs already.
	Start(ctx context.Context, id string) error
	// Stop sends the container's stop signal (or signal, if not empty), waits for
	// timeout (nil means the container's own, 10 s by default; negative means
	// forever) and then kills it. It returns ErrNotModified if it is not running.
	Stop(ctx context.Context, id, signal string, timeout *time.Duration) error
	// Kill sends one signal, by name or number.
	Kill(ctx context.Context, id, signal string) error
	// Remove deletes a container, its logs and anonymous volumes if volumes is set.
	Remove(ctx context.Context, id string, force, volumes bool) error
	// Wait returns a channel that yields one result when condition holds.
	Wait(ctx context.Context, id string, condition container.WaitCondition) (<-chan WaitResult, error)
}

// CreateOptions describes a container to create.
type CreateOptions struct {
	// Name without leading slash; empty lets the runtime choose one.
	Name string
	// Platform is the one that the image must be for, as OS/ARCH[/VARIANT]; empty is any that the image has
	// here.
	Platform string
	// Digest is the registry digest that the image must have; empty means any.
	Digest string
	// Mounted maps the references of images that the container mounts to the digests that they must have.
	Mounted map[string]string
	// Config and HostConfig are not changed and must not be changed afterwards.
	Config     *container.Config
	HostConfig *container.HostConfig
	// Networking may be nil. HostConfig.NetworkMode decides about the sandbox:
	// "bridge" or empty, "host", "none".
	Networking *network.NetworkingConfig
	// Files appear inside the container on a tmpfs of its own, never on disk.
	Files []File
	// SecretEnv holds variables, as NAME=VALUE, that all processes of the container get. They are kept like Files, and
	// are not part of its configuration.
	SecretEnv []string
	// Relabel holds the SELinux mode, z or Z, of bind mounts in HostConfig.Mounts, by target. Docker's API has no field for it.
	Relabel map[string]string
	// Within holds, by target, the directory of the host that symbolic links in the source of a mount must not leave.
	Within map[string]string
	// ClusterVolumes holds the names of the cluster volumes that bind mounts in HostConfig.Mounts provide, by target.
	ClusterVolumes map[string]string
	// OnlyTop leaves submounts of read-only mounts writable, unless a mount requests recursive read-only.
	OnlyTop bool
	// OnRoot is called if the container's process would start as root, whether the user comes from Config
	// or from the image. An error aborts the creation. It may be nil.
	OnRoot func() error
	// Beside makes this a debug container of the running container with that ID. It joins that container's PID and
	// network namespaces, and has its user, its confinement and its limits, but not its mounts. Only ConsoleSize is read
	// from HostConfig. It is removed when the daemon restarts.
	Beside string
}

// File is a secret or config made visible to one container.
type File struct {
	// Path inside the container: absolute, or relative to /run/secrets.
	Path string
	UID  int
	GID  int
	// Mode holds Unix permission bits.
	Mode uint32
	Data []byte
}

// WaitResult is how a container ended.
type WaitResult struct {
	ExitCode int
	// Err is set when the container could not be waited for or never ran.
	Err error
}

// Connector changes the networks of containers. Running containers join and leave networks immediately;
// for others, the change takes effect at the next start.
type Connector interface {
	// Connect adds a network; "bridge" is the local one. If the container is on it already and runs, it
	// is Denied "endpoint with name X already exists in network Y", or Exists "X is already attached to
	// network Y" for a network of the swarm. If it does not run, a network of the swarm gets the new
	// settings, and nothing happens for others.
	Connect(ctx context.Context, id string, to OverlayRequest) error
	// Disconnect removes the network with an id or a name. Denied when the container is not on it.
	Disconnect(ctx context.Context, id string, from OverlayRequest) error
	// Unlink removes the link "CONTAINER/ALIAS" between two containers on the local network. NotFound if there is none.
	Unlink(ctx context.Context, link string) error
}

// Restarter restarts containers.
type Restarter interface {
	// Restart stops a container as Stop does, if it is running, and starts it. A container with
	// AutoRemove is not removed.
	Restart(ctx context.Context, id, signal string, timeout *time.Duration) error
}

// Pauser freezes and thaws containers.
type Pauser interface {
	Pause(ctx context.Context, id string) error
	Unpause(ctx context.Context, id string) error
	Rename(ctx context.Context, id, name string) error
}

// Inspector answers questions about containers.
type Inspector interface {
	// Inspect returns everything known of one container, health included.
	Inspect(ctx context.Context, id string) (*container.InspectResponse, error)
	// List returns all containers, running or not, newest first.
	List(ctx context.Context) ([]*container.InspectResponse, error)
	// Top lists the processes of a running container.
	Top(ctx context.Context, id string, psArgs []string) (*container.TopResponse, error)
	// Stats returns one sample of a running container's resource use; PreCPUStats is empty.
	Stats(ctx context.Context, id string) (*container.StatsResponse, error)
	// Update changes limits of a container, running or not.
	Update(ctx context.Context, id string, update container.UpdateConfig) error
	// Events streams what happens from now on to containers, images and volumes until
	// ctx ends; a subscriber that falls 4096 behind is ended with an error.
	Events(ctx context.Context) (<-chan events.Message, <-chan error)
}

// EarlyChecker is implemented by an engine that can run a health check ahead of its schedule.
type EarlyChecker interface {
	// CheckEarly runs the health check of a container whose health is starting, unless a check is running. A success makes
	// it healthy. A failure is not recorded, and the regular checks keep their schedule.
	CheckEarly(ctx context.Context, ref string) (passed bool, err error)
}

// ExitDetector is implemented by an engine that reports a container as running until it has cleaned up after its exit.
type ExitDetector interface {
	// Exited reports whether the main process of a started container has exited, even if Inspect does not show that yet.
	// Wait returns once it does.
	Exited(ctx context.Context, ref string) (bool, error)
}
