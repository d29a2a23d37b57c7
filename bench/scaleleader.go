package main

import (
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/skep-dev/skep/internal/control/autoscaler"
	"github.com/skep-dev/skep/internal/control/certificates"
	"github.com/skep-dev/skep/internal/control/copier"
	"github.com/skep-dev/skep/internal/control/deployer"
	"github.com/skep-dev/skep/internal/control/dispatcher"
	"github.com/skep-dev/skep/internal/control/eventlog"
	"github.com/skep-dev/skep/internal/control/follower"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/logbroker"
	"github.com/skep-dev/skep/internal/control/notifier"
	"github.com/skep-dev/skep/internal/control/sampler"
	"github.com/skep-dev/skep/internal/control/schedules"
	"github.com/skep-dev/skep/internal/control/stackrollback"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/control/volumectl"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// otherControllers returns the controllers that a leader runs besides those that place tasks. The load uses none of
// their features, but they follow each change of the state. They cannot call the simulated nodes.
func (m *scaleManager) otherControllers(
	dispatch *dispatcher.Dispatcher, events *eventlog.Recorder, log *slog.Logger,
) []func(context.Context) error {
	state, id := m.replica, m.swarm.ManagerID
	unreachable := model.Errorf(model.Unavailable, "simulated nodes have no tunnels")
	dial := func(context.Context, string) (io.ReadWriteCloser, error) { return nil, unreachable }
	tunnel := func(context.Context, string, string) (net.Conn, error) { return nil, unreachable }
	status := insight.New(state, state)
	usage := sampler.New(sampler.Config{State: state, Registerer: m.registry})
	mover := volumemover.New(volumemover.Config{State: state, Dial: dial, Random: rand.Reader, Clock: time.Now, Log: log})
	return []func(context.Context) error{
		events.Run, status.Run, usage.Run, mover.Run,
		logbroker.New(logbroker.Config{State: state, Caller: wire.CallerNode, Log: log}).Run,
		copier.New(copier.Config{State: state, Caller: wire.CallerNode, Random: rand.Reader, Log: log, Call: dial}).Run,
		certificates.New(certificates.Config{State: state, Services: m.control, AwaitRouters: dispatch.AwaitRouters, Log: log}).Run,
		autoscaler.New(autoscaler.Config{State: state, Rounds: usage.Rounds(), Log: log, Registerer: m.registry}).Run,
		schedules.New(schedules.Config{State: state, Members: state.Members, Log: log, Registerer: m.registry}).Run,
		notifier.New(notifier.Config{State: state, Problems: status.Problems, NodeID: id, Log: log, Registerer: m.registry}).Run,
		follower.New(follower.Config{State: state, Log: log, Registerer: m.registry}).Run,
		stackrollback.Controller{State: state, Log: log}.Run,
		volumectl.Controller{State: state, Tunnel: tunnel, Log: log}.Run,
		volumebackups.New(volumebackups.Config{
			State: state, Dial: dial, Mover: mover, NodeID: id, Random: rand.Reader, Clock: time.Now, Log: log,
		}).Run,
		deployer.Deployer{State: state, Log: log}.Run,
	}
}
