package runtime

import "context"

// HostProber is implemented by engines that can test whether their host is able to start containers. The tests depend
// on no image or container, so users' workloads cannot make them fail. Either call may hang. Its error is shown to all
// users.
type HostProber interface {
	// ProbeDisk writes a file to the data root, and removes it.
	ProbeDisk() error
	// ProbeRuntime calls containerd, waiting for it if it is restarting, runs the OCI runtime, and writes to the exec root.
	ProbeRuntime(ctx context.Context) error
	// LowOnSpace reports whether little space is left in the data root.
	LowOnSpace() bool
}
