package runtime

// A Lister lists running containers from memory, so it is cheap to call often.
type Lister interface {
	Running() []RunningContainer
}

// RunningContainer identifies a container and where the kernel accounts for its resource usage.
type RunningContainer struct {
	ID, Name string
	// TaskID and ServiceID are empty for a container that is no task of the swarm.
	TaskID, ServiceID string
	// Service and Stack are the names of what a task belongs to.
	Service, Stack string
	// Cgroup is the path of its cgroup in each hierarchy.
	Cgroup string
	// Pid is that of its first process.
	Pid int
	// OwnNetwork is false if it shares one, or has none.
	OwnNetwork bool
}
