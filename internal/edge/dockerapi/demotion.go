package dockerapi

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// demotionWait is how long a manager that has lost the reply to its own demotion waits for the demotion's effect.
const demotionWait = 10 * time.Second

// confirmOwnDemotion returns the result of this manager's request to demote itself, whose call returned err. The demotion
// closes the connections that carry the reply, so a broken connection is a success if the node then becomes a worker.
func (a *API) confirmOwnDemotion(ctx context.Context, err error) error {
	if code := status.Code(err); code != codes.Unavailable && code != codes.Canceled {
		return err
	}
	if status.Convert(err).Message() == model.ErrNoLeader.Text {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, demotionWait)
	defer cancel()
	for {
		if self := a.swarm.Status(); self.LocalNodeState == swarm.LocalNodeStateActive && !self.ControlAvailable {
			return nil
		}
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return err
		}
	}
}
