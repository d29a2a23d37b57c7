package dispatcher

import (
	"context"
	"crypto/rand"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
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
	nodeID, _, err := v.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	// Most claims write nothing, and a deposed leader must not grant those either.
	if _, err := v.cfg.State.Read(ctx); err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ClaimVolumesResponse)
	_, err = v.cfg.State.Update(ctx, func(tx *store.Tx) (err error) {
		task := tx.Snapshot().Task(req.GetTaskId())
		if task.GetNodeId() != nodeID {
			return model.Errorf(model.Precondition, "task %s is not assigned to this node", req.GetTaskId())
		}
		resp.Wait, err = volumes.Claim(tx, rand.Reader, task, req.GetVolumes())
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// ReportVolumes implements skepv1.NodeVolumesServer.
func (v *nodeVolumes) ReportVolumes(ctx context.Context, req *skepv1.ReportVolumesRequest) (*skepv1.ReportVolumesResponse, error) {
	nodeID, _, err := v.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	resp := new(skepv1.ReportVolumesResponse)
	decide := func(s *store.Snapshot) (changed, obsolete []*skepv1.SlotVolumes) {
		node := s.Node(nodeID)
		if node == nil {
			return nil, nil
		}
		changed, resp.Repeat = volumes.Report(s, node, req.GetVolumes())
		all := slices.Concat(changed, volumes.Obsolete(s, nodeID, req.GetVolumes()))
		resp.Repeat = resp.GetRepeat() || len(all) > replica.EntryObjects || !s.Allows(model.LevelSafety) || volumes.Unrecorded(s, nodeID)
		all = all[:min(len(all), replica.EntryObjects)]
		return all[:min(len(all), len(changed))], all[min(len(all), len(changed)):]
	}
	if changed, obsolete := decide(v.cfg.State.View()); len(changed)+len(obsolete) == 0 {
		return resp, nil
	}
	_, err = v.cfg.State.Update(ctx, func(tx *store.Tx) error {
		changed, obsolete := decide(tx.Snapshot())
		if err := volumes.PutAll(tx, rand.Reader, changed); err != nil {
			return err
		}
		for _, record := range obsolete {
			if err := volumes.Remove(tx, record); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}
