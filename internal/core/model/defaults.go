package model

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
)

// Defaults for fields that a service spec leaves unset. Code that displays a spec and code that acts on it both use
// these values, so that `docker service inspect` shows what is applied.
const (
	// DefaultStopGrace is how long a container may take to stop before it is killed.
	DefaultStopGrace = 10 * time.Second
	// DefaultRestartDelay is the delay between a task's exit and the start of its replacement.
	DefaultRestartDelay = 5 * time.Second
	// DefaultRestartCondition is the condition under which a terminated task is replaced.
	DefaultRestartCondition = api.RestartPolicy_ANY
	// DefaultUpdateMonitor is how long a new task must run to count as a success.
	DefaultUpdateMonitor = 5 * time.Second
)

// DefaultUpdate returns the settings of updates and rollbacks of a service whose spec has none.
// The caller owns the result.
func DefaultUpdate() *api.UpdateConfig {
	return &api.UpdateConfig{
		Parallelism:   1,
		Delay:         durationpb.New(0),
		Monitor:       durationpb.New(DefaultUpdateMonitor),
		FailureAction: api.UpdateConfig_PAUSE,
		Order:         api.UpdateConfig_STOP_FIRST,
	}
}

// Defaults for the overlay network settings that the cluster spec leaves unset.
const (
	// DefaultAddressPool is the pool that overlay subnets are allocated from.
	DefaultAddressPool = "10.0.0.0/8"
	// DefaultSubnetSize is the length of a subnet's prefix, in bits.
	DefaultSubnetSize = 24
	// DefaultVXLANPort is the UDP port for overlay traffic between nodes: the IANA port for VXLAN.
	DefaultVXLANPort = 4789
)
