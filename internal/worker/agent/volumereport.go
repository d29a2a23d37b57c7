package agent

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// reportGap is the least time between two reports of volumes.
const reportGap = 250 * time.Millisecond

// reportVolumes sends this node's volumes at the start of a session, when they have changed, and again while the leader
// asks for it.
func (a *Agent) reportVolumes(ctx context.Context, conn grpc.ClientConnInterface) error {
	changed := make(chan struct{}, 1)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() { a.watchVolumes(ctx, changed) })
	var sent *skepv1.ReportVolumesRequest // nil if it must be repeated
	for retry := (backoff.Policy{First: volumesRetry, Max: describeEvery}); ; {
		var again <-chan time.Time
		var err error
		if a.mustReportVolumes.Swap(false) {
			sent = nil
		}
		sent, err = a.sendVolumes(ctx, conn, sent)
		if err != nil && ctx.Err() == nil {
			a.cfg.Log.Warn("volumes not reported, trying again", slog.Any("error", err))
		}
		switch {
		case sent == nil:
			again, retry.First = time.After(retry.First), min(2*retry.First, retry.Max)
		case len(sent.GetVolumes()) > 0: // no event reports a first file, or a directory that has vanished
			again = time.After(describeEvery)
		}
		if err := backoff.Sleep(ctx, reportGap); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-again:
		case <-changed:
		}
	}
}

// watchVolumes signals each event of a volume, until ctx ends.
func (a *Agent) watchVolumes(ctx context.Context, changed chan<- struct{}) {
	for ctx.Err() == nil {
		messages, ended := a.cfg.Engine.Events(ctx)
		for signal, open := true, true; open; { // the first signal covers what happened before the subscription
			if signal {
				select {
				case changed <- struct{}{}:
				default:
				}
			}
			select {
			case m, ok := <-messages:
				signal, open = m.Type == events.VolumeEventType, ok
			case err := <-ended:
				a.cfg.Log.Debug("events of volumes interrupted", slog.Any("error", err))
				open = false
			case <-ctx.Done():
				return
			}
		}
		_ = backoff.Sleep(ctx, volumesRetry) // the loop ends with ctx
	}
}

// sendVolumes reports the volumes unless they are as in the last report, which may be nil. It returns the report, or
// nil if the leader has not accepted it for good.
func (a *Agent) sendVolumes(
	ctx context.Context, conn grpc.ClientConnInterface, last *skepv1.ReportVolumesRequest,
) (*skepv1.ReportVolumesRequest, error) {
	req, err := a.listVolumes(ctx)
	if err != nil {
		return nil, err
	}
	if proto.Equal(req, last) {
		return req, nil
	}
	full := proto.CloneOf(req) // starts and stops alone cause no report
	if err := a.markInUse(ctx, full.GetVolumes()); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := skepv1.NewNodeVolumesClient(conn).ReportVolumes(ctx, full)
	switch {
	case status.Code(err) == codes.Unimplemented: // the next session may be with a newer leader
		return req, nil
	case err != nil || resp.GetRepeat():
		return nil, err
	default:
		return req, nil
	}
}

// listVolumes returns the named volumes that are on this node's disk, and the directories of tasks that are not.
func (a *Agent) listVolumes(ctx context.Context) (*skepv1.ReportVolumesRequest, error) {
	all, err := a.cfg.Engine.ListVolumes(ctx)
	if err != nil {
		return nil, err
	}
	req := &skepv1.ReportVolumesRequest{Complete: true, Volumes: a.worker.coverRunning(ctx)}
	for _, v := range all {
		if _, anonymous := v.Labels["com.docker.volume.anonymous"]; anonymous {
			continue
		}
		reported := &skepv1.LocalVolume{Name: v.Name}
		reported.Id, err = a.cfg.Engine.VolumeID(ctx, v.Name)
		if err == nil && reported.GetId() != "" {
			empty, unknown := a.cfg.Engine.VolumeEmpty(ctx, v.Name)
			reported.Empty, req.Volumes = empty && unknown == nil, append(req.Volumes, reported)
		}
		if err != nil && model.KindOf(err) != model.NotFound {
			return nil, err
		}
	}
	slices.SortFunc(req.GetVolumes(), func(a, b *skepv1.LocalVolume) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return req, nil
}

// markInUse marks the volumes that running containers mount.
func (a *Agent) markInUse(ctx context.Context, list []*skepv1.LocalVolume) error {
	if len(list) == 0 {
		return nil
	}
	containers, err := a.cfg.Engine.List(ctx)
	mounted := map[string]bool{}
	for _, c := range containers {
		for _, m := range c.Mounts {
			mounted[m.Name] = mounted[m.Name] || c.State != nil && c.State.Running
		}
	}
	for _, v := range list {
		v.InUse = mounted[v.GetName()]
	}
	return err
}
