package agent

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/volumes"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// volumesRetry is the delay before a volume claim or report is retried.
const volumesRetry = 2 * time.Second

// identify returns a task's local volumes with their IDs on this node. The ID of a missing volume is empty.
func (w *worker) identify(ctx context.Context, task *api.Task) ([]*skepv1.LocalVolume, error) {
	if !model.HasLocalVolume(task.GetSpec()) {
		return nil, nil
	}
	list := volumes.Mounted(task, w.templateNode())
	for _, v := range list {
		id, err := w.cfg.Engine.VolumeID(ctx, v.GetName())
		if err != nil && model.KindOf(err) != model.NotFound {
			return nil, err
		}
		v.Id = id
	}
	return list, nil
}

// claimVolumes asks the leader to check and record the volumes that a task is about to use. It retries for as long as
// the leader is unreachable or responds with a reason to wait.
func (m *managed) claimVolumes(ctx context.Context, task *api.Task) error {
	if !model.HasLocalVolume(task.GetSpec()) && !model.Stays(task.GetServiceAnnotations()) {
		return nil
	}
	for {
		list, err := m.w.identify(ctx, task)
		if err != nil {
			return err
		}
		resp, err := m.w.claim(ctx, &skepv1.ClaimVolumesRequest{TaskId: task.GetId(), Volumes: list})
		switch code := status.Code(err); {
		case code == codes.Unimplemented, err == nil && resp.GetWait() == "": // Docker's managers and older ones keep no records
			return m.guardVolumes(ctx, task, list)
		case code == codes.FailedPrecondition:
			return errors.New(status.Convert(err).Message())
		case err == nil:
			m.waitBecause(resp.GetWait())
		default:
			m.log.Debug("volumes not claimed, trying again", slog.Any("error", err))
		}
		if err := backoff.Sleep(ctx, volumesRetry); err != nil {
			return err
		}
	}
}

// guardVolumes protects the volumes of a task with the label skep.stay from careless removal.
func (m *managed) guardVolumes(ctx context.Context, task *api.Task, list []*skepv1.LocalVolume) error {
	service := task.GetServiceAnnotations()
	for i := 0; model.Stays(service) && i < len(list); i++ {
		if err := m.w.cfg.Engine.GuardVolume(ctx, list[i].GetName(), service.GetName(), model.GuardsData(service)); err != nil {
			m.log.Warn("volume not protected from removal", slog.String("volume", list[i].GetName()), slog.Any("error", err))
		}
	}
	return ctx.Err()
}

// claim sends a claim over the connection of the session.
func (a *Agent) claim(ctx context.Context, req *skepv1.ClaimVolumesRequest) (*skepv1.ClaimVolumesResponse, error) {
	conn, err := a.connection(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return skepv1.NewNodeVolumesClient(conn).ClaimVolumes(ctx, req)
}

// reportVolumes sends the ids of this node's volumes once after the agent has started, and again while the leader asks
// for it.
func (a *Agent) reportVolumes(ctx context.Context, conn grpc.ClientConnInterface) error {
	retry := backoff.New(backoff.Policy{First: volumesRetry, Max: describeEvery})
	for !a.volumesReported {
		resp, err := a.sendVolumes(ctx, conn)
		if status.Code(err) == codes.Unimplemented { // the next session may be with a newer leader
			break
		}
		a.volumesReported = err == nil && !resp.GetRepeat()
		if err != nil && ctx.Err() == nil {
			a.cfg.Log.Warn("volumes not reported, trying again", slog.Any("error", err))
		}
		if err := retry.Wait(ctx); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return ctx.Err()
}

func (a *Agent) sendVolumes(ctx context.Context, conn grpc.ClientConnInterface) (*skepv1.ReportVolumesResponse, error) {
	all, err := a.cfg.Engine.ListVolumes(ctx)
	if err != nil {
		return nil, err
	}
	req := new(skepv1.ReportVolumesRequest)
	for _, v := range all {
		if _, anonymous := v.Labels["com.docker.volume.anonymous"]; anonymous {
			continue
		}
		id, err := a.cfg.Engine.VolumeID(ctx, v.Name)
		if err != nil && model.KindOf(err) != model.NotFound {
			return nil, err
		}
		if id != "" {
			req.Volumes = append(req.Volumes, &skepv1.LocalVolume{Name: v.Name, Id: id})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return skepv1.NewNodeVolumesClient(conn).ReportVolumes(ctx, req)
}
