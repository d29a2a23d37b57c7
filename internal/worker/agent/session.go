package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// session registers with a manager and serves the session until any part of it fails. *id holds the previous
// session's ID and is set to the new one.
func (a *Agent) session(ctx context.Context, id *string) (registered bool, err error) {
	conn, done, err := a.cfg.Connect(ctx)
	if err != nil {
		return false, err
	}
	accepted := a.newTunnels(ctx, conn)
	defer func() {
		again := errors.Is(err, errDescribed)
		accepted.end(again, func() { done(again) })
	}()
	description, err := a.describe(ctx)
	if err != nil {
		return false, fmt.Errorf("describe node: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if a.contact.isClone() {
		ctx = wire.AsClone(ctx)
	}
	client := api.NewDispatcherClient(conn)
	late := time.AfterFunc(callTimeout, func() { cancel(errors.New("session registration timed out")) })
	defer late.Stop()
	announced, startFault := proto.CloneOf(description), a.worker.host.fault()
	nodespec.SetStartFault(announced, startFault)
	stream, err := client.Session(ctx, &api.SessionRequest{Description: announced, SessionId: *id})
	if err != nil {
		return false, err
	}
	msg, err := stream.Recv()
	if !late.Stop() || err != nil {
		return false, errors.Join(err, context.Cause(ctx))
	}
	*id = msg.GetSessionId()
	a.cfg.OnSession(msg)
	a.cfg.Log.Info("session with the swarm", slog.String("node_id", a.cfg.NodeID), slog.String("session_id", *id))
	a.worker.reportAll()
	a.setConn(conn, *id)
	defer a.dropConn()
	defer a.worker.csi.EndSession()

	g := &group{cancel: cancel}
	g.run(func() error { return a.messages(stream, *id) })
	g.run(func() error { return heartbeat(ctx, client, *id) })
	g.run(func() error { return a.assignments(ctx, client, *id) })
	g.run(func() error { return a.report(ctx, client, *id) })
	g.run(func() error { return a.watchDescription(ctx, description) })
	g.run(func() error { return a.logs(ctx, conn) })
	g.run(func() error { return a.reportFaults(ctx, conn) })
	g.run(func() error { return a.reportStartFault(ctx, conn, *id, startFault) })
	g.run(func() error { return accepted.listen(ctx) })
	g.run(func() error { return a.reportVolumes(ctx, conn) })
	if a.fence != nil {
		g.run(func() error { return a.fence.run(ctx, conn, *id, a.DescriptionChanged) })
	}
	if a.cfg.Networks != nil {
		g.run(func() error { return a.networks(ctx, conn, *id) })
	}
	<-ctx.Done()
	g.Wait()
	return true, context.Cause(ctx)
}

// describe returns the node's description, with labels for the agent's capabilities.
func (a *Agent) describe(ctx context.Context) (*api.NodeDescription, error) {
	d, err := a.cfg.Describe(ctx)
	if err != nil {
		return nil, err
	}
	if d.GetEngine() == nil {
		d.Engine = new(api.EngineDescription)
	}
	if d.GetEngine().GetLabels() == nil {
		d.Engine.Labels = map[string]string{}
	}
	d.Engine.Labels[containeropt.OptionsLabel] = containeropt.OptionsNewest
	d.Engine.Labels[imagespec.ImagesLabel] = "true"
	d.Engine.Labels[model.NoRootLabel] = "true"
	d.Engine.Labels[apigrant.NodeLabel] = "true"
	if git := a.cfg.GitImage; git != nil && git.Label() != "" {
		d.Engine.Labels[model.GitLabel] = git.Label()
	}
	a.worker.csi.FollowPlugins(ctx, d.GetEngine().GetPlugins())
	a.worker.csi.Describe(d)
	if a.fence.keeps() {
		d.Engine.Labels[nodespec.LeaseLabel] = "true"
	}
	return d, nil
}

// messages receives session messages, which update the node and the list of managers.
func (a *Agent) messages(stream grpc.ServerStreamingClient[api.SessionMessage], id string) error {
	for {
		msg, err := stream.Recv()
		if err != nil {
			return err
		}
		if msg.GetSessionId() != id {
			return fmt.Errorf("session %s became %s", id, msg.GetSessionId())
		}
		a.cfg.OnSession(msg)
	}
}

func heartbeat(ctx context.Context, client api.DispatcherClient, id string) error {
	var wait time.Duration
	for {
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		case <-timer.C:
		}
		call, cancel := context.WithTimeout(ctx, callTimeout)
		resp, err := client.Heartbeat(call, &api.HeartbeatRequest{SessionId: id})
		cancel()
		if err != nil {
			return err
		}
		wait = max(resp.GetPeriod().AsDuration(), 100*time.Millisecond)
	}
}

// assignments applies what the manager assigns.
func (a *Agent) assignments(ctx context.Context, client api.DispatcherClient, id string) error {
	stream, err := client.Assignments(ctx, &api.AssignmentsRequest{SessionId: id})
	if err != nil {
		return err
	}
	version := ""
	for {
		msg, err := stream.Recv()
		if err != nil {
			return err
		}
		switch msg.GetType() {
		case api.AssignmentsMessage_COMPLETE:
			a.worker.assignAll(ctx, msg.GetChanges())
		case api.AssignmentsMessage_INCREMENTAL:
			a.worker.assign(msg.GetChanges())
			if msg.GetAppliesTo() != version {
				return fmt.Errorf("assignments for version %s on top of version %s", msg.GetAppliesTo(), version)
			}
		}
		version = msg.GetResultsIn()
	}
}

// Status reports are rate limited, because each is a disk write on every manager. The burst of reportBurst covers
// all states of a task; after that, one report is sent every reportPause.
const (
	reportBurst = 6
	reportPause = 25 * time.Millisecond
)

// report sends task statuses as they change, batching those that arrive during a call or while rate limited.
func (a *Agent) report(ctx context.Context, client api.DispatcherClient, id string) error {
	turns := rate.NewLimiter(rate.Every(reportPause), reportBurst)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-a.worker.dirty:
		}
		if err := turns.Wait(ctx); err != nil {
			return err
		}
		updates := a.worker.takeReports()
		if len(updates) == 0 {
			continue
		}
		call, cancel := context.WithTimeout(ctx, callTimeout)
		_, err := client.UpdateTaskStatus(call, &api.UpdateTaskStatusRequest{SessionId: id, Updates: updates})
		cancel()
		if status.Code(err) == codes.NotFound {
			continue // the task is gone
		}
		if err != nil {
			return err
		}
	}
}

// watchDescription ends the session when the node's description differs from the one reported.
func (a *Agent) watchDescription(ctx context.Context, reported *api.NodeDescription) error {
	tick := time.NewTicker(describeEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		case <-a.described:
		}
		now, err := a.describe(ctx)
		if err != nil {
			a.cfg.Log.Warn("describe node", slog.Any("error", err))
			continue
		}
		if !proto.Equal(now, reported) {
			return errDescribed
		}
	}
}
