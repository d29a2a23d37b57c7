package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Leave implements dockerapi.Swarm.
func (s *membership) Leave(ctx context.Context, force bool) error {
	end, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	status := s.Status()
	m := s.current()
	switch {
	case status.LocalNodeState == swarm.LocalNodeStateInactive:
		return model.Errorf(model.Unavailable, "This node is not part of a swarm")
	case status.LocalNodeState == swarm.LocalNodeStateLocked && !force:
		return model.Errorf(model.Unavailable, "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.")
	case m != nil && m.isManager() && !force:
		return leaveRefusal(m)
	case m == nil && status.LocalNodeState == swarm.LocalNodeStateError && !force:
		return model.Errorf(model.Unavailable,
			"This node cannot determine whether the swarm needs it: %s. Use `--force` to leave the swarm anyway.", status.Error)
	}
	return s.leave(ctx)
}

// leave takes the node out of its swarm. The caller has called begin.
func (s *membership) leave(ctx context.Context) error {
	if err := s.clear(); err != nil {
		return err
	}
	s.backups.ClearError()
	ctx = context.WithoutCancel(ctx) // a client that tires of the grace periods must not leave tasks behind
	return errors.Join(stopRouter(ctx, s.cfg), stopTasks(ctx, s.cfg), removeTasks(ctx, s.cfg), releaseNetworks(ctx, s.cfg))
}

// stopRouter ends the HTTPS router of a node that has left its swarm.
func stopRouter(ctx context.Context, cfg *Config) error {
	if cfg.Router == nil {
		return nil
	}
	return cfg.Router.Apply(ctx, &skepv1.RouterUpdate{Complete: true})
}

// leaveRefusal returns an error that explains the consequences of this manager leaving.
func leaveRefusal(m *member) error {
	const begin = "You are attempting to leave the swarm on a node that is participating as a manager. "
	const restore = "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. "
	role := m.manager.Load()
	if role == nil || !role.isReady() {
		return model.Errorf(model.Unavailable, "%s",
			begin+"Doing so may lose the consensus of your cluster. "+restore+"Use `--force` to suppress this message.")
	}
	reachable, unreachable := 0, 0
	for _, member := range role.replica.Voters() {
		if member.GetStatus().GetReachability() == api.RaftMemberStatus_REACHABLE {
			reachable++
		} else {
			unreachable++
		}
	}
	switch {
	case reachable+unreachable == 1:
		return model.Errorf(model.Unavailable, "%s",
			begin+"Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ")
	case reachable-2 <= unreachable:
		return model.Errorf(model.Unavailable, "%s", begin+fmt.Sprintf(
			"Removing this node leaves %d managers out of %d. Without a Raft quorum your swarm will be inaccessible. ",
			reachable-1, reachable+unreachable)+restore+"Use `--force` to suppress this message.")
	default:
		return model.Errorf(model.Unavailable, "%s", begin+restore+"Use `--force` to suppress this message.")
	}
}

// stopTasks stops the containers of all tasks at the same time, each with its stop signal and grace period.
func stopTasks(ctx context.Context, cfg *Config) error {
	all, err := cfg.Engine.List(ctx)
	var group sync.WaitGroup
	for _, c := range all {
		if c.Config == nil || c.State == nil || !c.State.Running {
			continue
		}
		if _, isTask := c.Config.Labels[model.TaskLabel]; isTask {
			group.Go(func() { _ = cfg.Engine.Stop(ctx, c.ID, "", nil) }) // removeTasks kills one that is left
		}
	}
	group.Wait()
	return err
}

// removeTasks removes the containers of all tasks.
func removeTasks(ctx context.Context, cfg *Config) error {
	return eachContainer(ctx, cfg, func(c *container.InspectResponse) error {
		if _, ok := c.Config.Labels[model.TaskLabel]; !ok {
			return loseNetworks(ctx, cfg, c)
		}
		return cfg.Engine.Remove(ctx, c.ID, true, true)
	})
}

// loseNetworks disconnects a standalone container from the networks of a swarm that the node has left.
func loseNetworks(ctx context.Context, cfg *Config, c *container.InspectResponse) error {
	if c.NetworkSettings == nil {
		return nil
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(c.NetworkSettings.Networks)) {
		if ep := c.NetworkSettings.Networks[name]; ep != nil && len(ep.NetworkID) == model.IDLength {
			errs = append(errs, cfg.Engine.Disconnect(ctx, c.ID, runtime.OverlayRequest{NetworkID: ep.NetworkID}))
		}
	}
	return errors.Join(errs...)
}

// eachContainer calls f for all containers, several at once.
func eachContainer(ctx context.Context, cfg *Config, f func(*container.InspectResponse) error) error {
	all, err := cfg.Engine.List(ctx)
	if err != nil {
		return err
	}
	slots := make(chan struct{}, 8)
	errs := make([]error, len(all))
	var group sync.WaitGroup
	for i, c := range all {
		if c.Config == nil {
			continue
		}
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			errs[i] = f(c)
		})
	}
	group.Wait()
	return errors.Join(errs...)
}
