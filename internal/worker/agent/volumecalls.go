package agent

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/hostfs"
	"github.com/skep-dev/skep/internal/worker/volumepeer"
)

// A call that locks volumes looks every lockInterval whether their containers have stopped, lockAttempts times.
const (
	lockInterval = 20 * time.Millisecond
	lockAttempts = 100
)

// serveVolumes serves one VolumeCall from the leader.
func (a *Agent) serveVolumes(ctx context.Context, stream *tunnel.Conn) error {
	conn, call := volumecall.New(stream), new(skepv1.VolumeCall)
	err := conn.Receive(call)
	if err != nil {
		return err
	}
	engine, t, reply := a.cfg.Engine, call.GetTransfer(), new(skepv1.VolumeReply)
	switch call.GetAction() {
	case skepv1.VolumeCall_SEND:
		return engine.SendVolume(ctx, t, conn)
	case skepv1.VolumeCall_RECEIVE:
		return engine.ReceiveVolume(ctx, t, conn)
	case skepv1.VolumeCall_AWAIT, skepv1.VolumeCall_PUSH:
		return a.copyDirectly(ctx, conn, call)
	case skepv1.VolumeCall_DESCRIBE:
		reply, err = a.describeVolumes(ctx, call.GetNames())
		if err == nil && t != nil {
			err = engine.ReserveVolumes(ctx, t)
		}
	case skepv1.VolumeCall_MEASURE_ANONYMOUS:
		reply.Anonymous = a.worker.measureAnonymous(ctx, call.GetNames())
	case skepv1.VolumeCall_FIND_PATHS:
		reply.Paths, err = hostfs.Find(ctx, call.GetNames(), a.cfg.Docker)
		reply.DockerWrites = a.cfg.Docker.Writes(ctx, reply.GetPaths())
	case skepv1.VolumeCall_PULL:
		_, err = a.pullFor(ctx, call)
	case skepv1.VolumeCall_LOCK:
		err = engine.LockVolumes(ctx, t)
		for i := 0; i < lockAttempts && model.KindOf(err) == model.Conflict && backoff.Sleep(ctx, lockInterval) == nil; i++ {
			err = engine.LockVolumes(ctx, t)
		}
		if model.KindOf(err) == model.Conflict {
			reply.Busy, err = err.Error(), nil
		}
	case skepv1.VolumeCall_UNLOCK:
		err = engine.UnlockVolumes(ctx, call.GetNames())
		a.mustReportVolumes.Store(true)
	case skepv1.VolumeCall_INSTALL:
		err = engine.InstallVolumes(ctx, t)
	case skepv1.VolumeCall_RETIRE:
		err = engine.RetireVolumes(ctx, t)
	case skepv1.VolumeCall_UNDO:
		err = engine.UndoTransfer(ctx, t)
	case skepv1.VolumeCall_PURGE:
		err = engine.PurgeTransfer(ctx, t)
	case skepv1.VolumeCall_PRUNE:
		reply.FreedBytes, err = a.prune(ctx, call.GetDryRun())
	case skepv1.VolumeCall_REMOVE:
		err = a.removeVolumes(ctx, call.GetNames())
	case skepv1.VolumeCall_DESCRIBE_STANDBY, skepv1.VolumeCall_CAPTURE, skepv1.VolumeCall_SEAL, skepv1.VolumeCall_TRIM_STANDBY:
		reply, err = a.serveStandby(ctx, call)
	default:
		reply, err = a.serveBackup(ctx, conn, call)
		if output := reason.OfError(err).Output; output != "" && call.GetBackup().GetReportOutput() {
			_ = conn.Send(&skepv1.VolumeReply{Output: output}) // if the leader is gone, err does not reach it either
		}
	}
	if err != nil {
		return err
	}
	return conn.Send(reply)
}

// copyDirectly serves either end of a copy from node to node.
func (a *Agent) copyDirectly(ctx context.Context, leader *volumecall.Conn, call *skepv1.VolumeCall) error {
	engine, t, peer := a.cfg.Engine, call.GetTransfer(), call.GetPeer()
	switch {
	case a.cfg.Peers == nil:
		return model.Errorf(model.Unimplemented, "this node has no direct connections to other nodes")
	case call.GetAction() == skepv1.VolumeCall_AWAIT:
		return a.cfg.Peers.AwaitVolume(ctx, peer, func() error { return leader.Send(new(skepv1.VolumeReply)) },
			func(conn *volumecall.Conn) error { return engine.ReceiveVolume(ctx, t, conn) })
	}
	to, err := a.cfg.Peers.Connect(ctx, peer.GetAddr(), peer.GetNodeId())
	if err != nil {
		return err
	}
	defer func() { _ = to.Close() }() // every complete round has been confirmed
	return volumepeer.Push(ctx, leader, to, peer.GetTicket(), func(ctx context.Context, conn *volumecall.Conn) error {
		return engine.SendVolume(ctx, t, conn)
	})
}

// describeVolumes adds the users to what the engine says about volumes.
func (a *Agent) describeVolumes(ctx context.Context, names []string) (*skepv1.VolumeReply, error) {
	list, free, err := a.cfg.Engine.DescribeVolumes(ctx, names)
	if err != nil {
		return nil, err
	}
	containers, err := a.cfg.Engine.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range containers {
		for _, m := range c.Mounts {
			i := slices.IndexFunc(list, func(v *skepv1.NodeVolume) bool { return v.GetName() == m.Name })
			switch id := c.Config.Labels[labelTaskID]; {
			case i < 0:
			case id == "":
				list[i].Containers = append(list[i].Containers, strings.TrimPrefix(c.Name, "/"))
			case c.State.Running && a.worker.task(id) != nil:
				list[i].Tasks = append(list[i].Tasks, model.SlotName(a.worker.task(id)))
			}
		}
	}
	return &skepv1.VolumeReply{Volumes: list, FreeBytes: free}, nil
}

// pullFor fetches the images of the task in a call, and returns that task.
func (a *Agent) pullFor(ctx context.Context, call *skepv1.VolumeCall) (*api.Task, error) {
	task := new(api.Task)
	if err := proto.Unmarshal(call.GetTask(), task); err != nil {
		return nil, model.Wrap(model.Invalid, err, "decode a task")
	}
	for _, spec := range imageSpecs(task.GetSpec().GetContainer()) {
		if err := a.worker.pulls.pullForTask(ctx, task, a.cfg.Engine, spec, nil, a.cfg.Log); err != nil {
			return nil, err
		}
	}
	return task, nil
}
