package agent

import (
	"context"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/worker/quiesce"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// standbyEngine is the part of a container runtime that standby copies need.
type standbyEngine interface {
	runtime.Standbys
	quiesce.Engine
}

// serveStandby serves the volume calls that only standby copies use.
func (a *Agent) serveStandby(ctx context.Context, call *skepv1.VolumeCall) (_ *skepv1.VolumeReply, err error) {
	engine, ok := a.cfg.Engine.(standbyEngine)
	if !ok {
		return nil, model.Errorf(model.Unimplemented, "its runtime cannot keep standby copies")
	}
	t, reply := call.GetTransfer(), new(skepv1.VolumeReply)
	switch call.GetAction() {
	case skepv1.VolumeCall_CAPTURE:
		volumes := quiesce.Volumes{Engine: engine, Names: transfers.Names(t), Locks: &a.pauses}
		var capture runtime.Capture
		capture, err = engine.CaptureVolumes(ctx, t, func(ctx context.Context, read func(context.Context) error) error {
			paused, err := volumes.Pause(ctx, time.Duration(call.GetPauseMillis())*time.Millisecond, read)
			reply.PausedMillis = uint64(paused.Milliseconds())
			return err
		})
		reply.Captured, reply.CheckedFiles = capture.Changed, capture.CheckedFiles
	case skepv1.VolumeCall_SEAL:
		err = engine.SealStandby(ctx, t)
	case skepv1.VolumeCall_TRIM_STANDBY:
		err = engine.TrimStandby(ctx, t)
		if err == nil {
			reply.Volumes = []*skepv1.NodeVolume{{}} // it stands for all volumes of the standby
			reply.Seal, reply.Volumes[0].Bytes, err = engine.MeasureStandby(ctx, t)
		}
	default:
		reply.Seal, reply.FreeBytes, err = engine.DescribeStandby(ctx, t)
		if err == nil && call.GetVerify() {
			reply.Verification, err = engine.VerifyStandby(ctx, t)
		}
	}
	return reply, err
}
