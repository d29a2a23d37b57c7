package dispatcher

import (
	"context"
	"crypto/rand"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// NodeVolumes is the service at which nodes claim and report their volumes.
func (d *Dispatcher) NodeVolumes() skepv1.NodeVolumesServer { return &nodeVolumes{cfg: &d.cfg} }

type nodeVolumes struct {
	skepv1.UnimplementedNodeVolumesServer

	cfg *Config
}

// ClaimVolumes implements skepv1.NodeVolumesServer.
func (v *nodeVolumes) ClaimVolumes(ctx context.Context, req *skepv1.ClaimVolumesRequest) (*skepv1.ClaimVolumesResponse, error) {
	wait, err := v.claim(ctx, req.GetTaskId(), func(tx *store.Tx, task *api.Task) (string, error) {
		return volumes.Claim(tx, rand.Reader, task, req.GetVolumes())
	})
	return &skepv1.ClaimVolumesResponse{Wait: wait}, err
}

// ClaimDirectories implements skepv1.NodeVolumesServer.
func (v *nodeVolumes) ClaimDirectories(ctx context.Context, req *skepv1.ClaimDirectoriesRequest) (*skepv1.ClaimDirectoriesResponse, error) {
	wait, err := v.claim(ctx, req.GetTaskId(), func(tx *store.Tx, task *api.Task) (string, error) {
		return volumes.ClaimDirectories(tx, rand.Reader, task, req.GetExisting())
	})
	return &skepv1.ClaimDirectoriesResponse{Wait: wait}, err
}

// claim calls decide for a task of the calling node, and returns why the task must wait.
func (v *nodeVolumes) claim(ctx context.Context, taskID string, decide func(*store.Tx, *api.Task) (string, error)) (wait string, _ error) {
	nodeID, _, err := v.cfg.Caller(ctx)
	if err != nil {
		return "", err
	}
	// Most claims write nothing, and a deposed leader must not grant those either.
	if _, err := v.cfg.State.Read(ctx); err != nil {
		return "", wire.ToStatus(err)
	}
	_, err = v.cfg.State.Update(ctx, func(tx *store.Tx) (err error) {
		task := tx.Snapshot().Task(taskID)
		if task.GetNodeId() != nodeID {
			return model.Errorf(model.Precondition, "task %s is not assigned to this node", taskID)
		}
		wait, err = decide(tx, task)
		return err
	})
	return wait, wire.ToStatus(err)
}

// ReportVolumes implements skepv1.NodeVolumesServer.
func (v *nodeVolumes) ReportVolumes(ctx context.Context, req *skepv1.ReportVolumesRequest) (*skepv1.ReportVolumesResponse, error) {
	nodeID, _, err := v.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	resp := new(skepv1.ReportVolumesResponse)
	s := v.cfg.State.View()
	if s.Node(nodeID) == nil {
		return resp, nil
	}
	update, repeat := volumes.Report(s, s.Node(nodeID), req)
	resp.Repeat = repeat
	if update.Empty() && !volumes.Awaited(s, nodeID) {
		return resp, nil
	}
	_, err = v.cfg.State.Update(ctx, func(tx *store.Tx) error {
		node := tx.Snapshot().Node(nodeID)
		if node == nil {
			return nil
		}
		update, repeat := volumes.Report(tx.Snapshot(), node, req)
		more, err := update.Save(tx, rand.Reader, replica.EntryObjects)
		resp.Repeat = resp.GetRepeat() || repeat || more
		if err != nil || more {
			return err
		}
		return volumes.MarkReported(tx, rand.Reader, nodeID)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}
