package ocispec

import (
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/worker/userns"
)

// Version is the newest version of the OCI runtime specification that every supported runtime
// accepts: crun 1.8 refuses newer ones.
const Version = "1.1.0"

// Container is a container that is about to start.
type Container struct {
	// ID names its cgroup.
	ID string
	// Config is complete: merged with the image's.
	Config *container.Config
	Host   *container.HostConfig
	// SecretEnv holds variables, as NAME=VALUE, that replace or add to those of Config.
	SecretEnv []string
	// Join holds the paths of namespaces that exist already. Those that are missing are made,
	// unless Host shares the machine's.
	Join map[specs.LinuxNamespaceType]string
	// Shm is the directory of the machine that the container sees as /dev/shm in common with others; empty gives
	// it one of its own, unless Host shares the machine's.
	Shm string
	// UserNS is the mapping of its user namespace, which the caller adds to the namespaces of the specification.
	UserNS userns.Mapping
	// ProcessLabel and MountLabel are its SELinux labels; empty for none.
	ProcessLabel, MountLabel string
	// Mounts are what the container asked for, with its secrets and configs.
	Mounts []specs.Mount
	// Etc are files of the machine that the container sees in /etc by the same name, unless
	// Mounts puts another there.
	Etc []string
}

// Machine is what a specification depends on besides the container.
type Machine struct {
	// Runtime is the OCI runtime, "crun" or "runc".
	Runtime string
	CPUs    int
	// CgroupV1 is set where the machine uses cgroup v1, alone or beside v2.
	CgroupV1 bool
	// SwapLimit is set where the use of swap can be limited.
	SwapLimit bool
	// BlkioWeight is set where containers can have weights for the use of disks.
	BlkioWeight bool
	// AppArmor is set where the machine confines processes by AppArmor profiles.
	AppArmor bool
	// SELinux is set where containers get SELinux labels.
	SELinux bool
	// NoSeccomp is set where the kernel cannot filter system calls.
	NoSeccomp bool
	// Seccomp is the default seccomp profile: JSON, "unconfined", or empty for the built-in one.
	Seccomp string
	// Masked are paths of this machine that containers do not see, besides docker.MaskedPaths.
	Masked []string
	// Capabilities are the daemon's own; a privileged container gets all of them.
	Capabilities []string
	// MaxRlimits are the highest resource limits that the daemon may give, by OCI name. What is
	// missing has no bound.
	MaxRlimits map[string]uint64
	Devices    Devices

	// CgroupParent is the cgroup in which containers get theirs unless they name another.
	CgroupParent string
	// Ulimits are the limits of containers that do not set these themselves.
	Ulimits []*container.Ulimit
	// Init enables an init process by default.
	Init bool
	// NoNewPrivileges enables no-new-privileges by default.
	NoNewPrivileges bool
	// InitProgram is the path of the init process on the machine.
	InitProgram string
}

// Devices finds device nodes of the machine.
type Devices interface {
	// At returns the devices at a path and below it, as they are to appear at target; an empty
	// target keeps their paths.
	At(path, target string) ([]specs.LinuxDevice, error)
	// Number returns the number of the device that a path leads to; false if there is none.
	Number(path string) (major, minor int64, ok bool)
}
