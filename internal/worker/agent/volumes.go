package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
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
	if (!volumespec.HasNodeVolume(task.GetSpec()) || globalReader) && !volumes.MayBePinned(task) {
		return nil
	}
	networkDirs := m.local.networkDirs(ctx, task, time.Now().Add(examineTimeout))
	for {
		list, err := m.w.identify(ctx, task)
		if err != nil {
			return err
		}
		resp, err := m.w.claim(ctx, &skepv1.ClaimVolumesRequest{TaskId: task.GetId(), Volumes: slices.Concat(list, networkDirs)})
		switch code := status.Code(err); {
		case code == codes.Unimplemented, err == nil && resp.GetWait() == "": // Docker's managers and older ones keep no records
			m.guardVolumes(ctx, task)
			return ctx.Err()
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

// guardVolumes keeps the writable volumes of a protected task from careless removal.
func (m *managed) guardVolumes(ctx context.Context, task *api.Task) {
	service := task.GetServiceAnnotations()
	if !workload.IsProtectedTask(task) && !volumespec.Stays(service) && !volumespec.GuardsData(service) {
		return
	}
	for _, v := range volumes.Mounted(task, m.w.templateNode()) {
		if volumespec.MountTarget(task.GetSpec(), v.GetSource()) == "" {
			continue
		}
		if err := m.w.cfg.Engine.GuardVolume(ctx, v.GetName(), service.GetName(), volumespec.GuardsData(service)); err != nil {
			m.log.Warn("volume not protected from removal", slog.String("volume", v.GetName()), slog.Any("error", err))
		}
	}
}

// coverRunning makes up for the claims of the running tasks, which an earlier version may have started. It guards their
// volumes, and returns their directories on network file systems.
func (w *worker) coverRunning(ctx context.Context) (networkDirs []*skepv1.LocalVolume) {
	deadline := time.Now().Add(examineTimeout)
	for m, task := range w.running() {
		m.guardVolumes(ctx, task)
		networkDirs = append(networkDirs, m.local.networkDirs(ctx, task, deadline)...)
	}
	return networkDirs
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
