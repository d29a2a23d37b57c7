package agent

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// volumesRetry is the delay before a volume claim or report is retried.
const volumesRetry = 2 * time.Second

// identify returns a task's local volumes with their IDs on this node. The ID of a missing volume is empty.
func (w *worker) identify(ctx context.Context, task *api.Task) ([]*skepv1.LocalVolume, error) {
	if !volumespec.HasNodeVolume(task.GetSpec()) {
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
	globalReader := task.GetSlot() == 0 && task.GetJobIteration() == nil && !volumespec.HasLocalVolume(task.GetSpec())
	if (!volumespec.HasNodeVolume(task.GetSpec()) || globalReader) && !volumespec.Stays(task.GetServiceAnnotations()) {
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

// guardVolumes protects the writable volumes of a task from careless removal, if its labels protect its data.
func (m *managed) guardVolumes(ctx context.Context, task *api.Task, list []*skepv1.LocalVolume) error {
	service := task.GetServiceAnnotations()
	for i := 0; (volumespec.Stays(service) || volumespec.GuardsData(service)) && i < len(list); i++ {
		if volumespec.MountTarget(task.GetSpec(), list[i].GetSource()) == "" {
			continue
		}
		if err := m.w.cfg.Engine.GuardVolume(ctx, list[i].GetName(), service.GetName(), volumespec.GuardsData(service)); err != nil {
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
