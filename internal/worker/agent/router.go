package agent

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// Router is the node's HTTPS router.
type Router interface {
	// Apply changes the router's configuration, and returns nil once no router of this node sends new requests to the
	// tasks that the update removes. Updates arrive in order from one goroutine, each after the network state that it
	// needs. After an error the update is kept, and Apply is called again with an empty one. What only Fault reports,
	// such as a port that is in use, is no error.
	Apply(ctx context.Context, u *skepv1.RouterUpdate) error
	// Busy returns the sorted IDs of the tasks that were removed from the configuration and still have requests in
	// flight, and a channel that is closed when the list changes. It is current when Apply returns. Upgraded connections,
	// such as websockets, do not count.
	Busy() (taskIDs []string, changed <-chan struct{})
	// Fault returns why the router does not serve all routes, with the next step; nil if it does.
	Fault() error
}
