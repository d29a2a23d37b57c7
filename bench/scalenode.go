package main

import (
	"context"
	"fmt"
	"hash/fnv"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/network/netmap"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// simulate runs one node: a connection, a session, heartbeats, an assignment stream, and one call per batch of new
// tasks that reports them as running. It calls joined once it is registered and has its assignments. It returns when
// ctx or the session ends, with the session ID for reconnecting. With a data plane, it also programs its networks and
// creates sandboxes for its tasks.
func simulate(ctx context.Context, m *scaleProcess, creds *wire.Credentials, plane *netNode, last *string, joined func()) error {
	labels := map[string]string{
		containeropt.OptionsLabel: containeropt.OptionsNewest, imagespec.ImagesLabel: "true", model.NoRootLabel: "true",
		netmap.DataAddrLabel: addrOf(creds.NodeID()).String(), // no two nodes of a swarm share one
	}
	if plane != nil {
		labels[netmap.DataAddrLabel] = plane.addr.String()
	}
	description := agent.Describe(runtime.Info{Architecture: "x86_64", NCPU: 64, MemTotal: 256 << 30}, "sim-"+creds.NodeID(),
		"simulated", labels, nil, nil)
	if plane == nil {
		return runLight(ctx, m, creds, description, last, joined)
	}
	conn, err := wire.Dial(creds, m.addr, pki.ManagerRole)
	if err != nil {
		return err
	}
	defer conn.Close()
	client := api.NewDispatcherClient(conn)
	group, ctx := errgroup.WithContext(ctx)
	session, err := client.Session(ctx, &api.SessionRequest{Description: description, SessionId: *last})
	if err != nil {
		return err
	}
	msg, err := session.Recv()
	if err != nil {
		return fmt.Errorf("register: %w", err)
	}
	id := msg.GetSessionId()
	*last = id
	group.Go(func() error {
		for {
			if _, err := session.Recv(); err != nil {
				return err
			}
		}
	})
	group.Go(func() error {
		for {
			resp, err := client.Heartbeat(ctx, &api.HeartbeatRequest{SessionId: id})
			if err != nil {
				return err
			}
			if err := backoff.Sleep(ctx, resp.GetPeriod().AsDuration()); err != nil {
				return err
			}
		}
	})
	group.Go(func() error { return plane.programs(ctx, skepv1.NewNetworksClient(conn), id) })
	group.Go(func() error {
		stream, err := client.Assignments(ctx, &api.AssignmentsRequest{SessionId: id})
		if err != nil {
			return err
		}
		for first := true; ; first = false {
			msg, err := stream.Recv()
			if err != nil {
				return err
			}
			if first {
				joined()
			}
			req, err := running(ctx, id, plane, msg)
			if err == nil && len(req.GetUpdates()) > 0 {
				_, err = client.UpdateTaskStatus(ctx, req)
			}
			if err != nil {
				return err
			}
		}
	})
	return group.Wait()
}

// addrOf generates an address for a node.
func addrOf(nodeID string) netip.Addr {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(nodeID))
	sum := hash.Sum32()
	return netip.AddrFrom4([4]byte{10, byte(sum >> 16), byte(sum >> 8), byte(sum)})
}

// running returns a report that the new tasks of a message, if any, are running.
func running(ctx context.Context, session string, plane *netNode, msg *api.AssignmentsMessage) (*api.UpdateTaskStatusRequest, error) {
	req := &api.UpdateTaskStatusRequest{SessionId: session}
	for _, c := range msg.GetChanges() {
		task := c.GetAssignment().GetTask()
		if task == nil || c.GetAction() != api.AssignmentChange_UPDATE || task.GetStatus().GetState() != api.TaskState_ASSIGNED {
			continue
		}
		if plane != nil {
			if err := plane.connect(ctx, task); err != nil {
				return nil, err
			}
		}
		req.Updates = append(req.Updates, &api.UpdateTaskStatusRequest_TaskStatusUpdate{
			TaskId: task.GetId(),
			Status: &api.TaskStatus{
				State: api.TaskState_RUNNING, Message: "started", Timestamp: timestamppb.New(time.Now()),
				RuntimeStatus: &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: task.GetId(), Pid: 1}},
			},
		})
	}
	return req, nil
}
