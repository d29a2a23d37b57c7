package dispatcher

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// deliverVolume routes the change of a cluster volume to the nodes that it is or was attached to. Callers hold mu.
func (t *term) deliverVolume(e model.Event) {
	old, _ := e.Old.(*api.Volume)
	updated, _ := e.New.(*api.Volume)
	for _, st := range slices.Concat(old.GetPublishStatus(), updated.GetPublishStatus()) {
		if n := t.nodes[st.GetNodeId()]; n != nil && n.feed != nil && n.feed.task(e) {
			t.fed[n.feed] = true
		}
	}
}

// volume returns the changes that bring a node's knowledge of a cluster volume up to date.
func (a *assigned) volume(view *store.Snapshot, id string) []*api.AssignmentChange {
	v, sent := clustervol.Get(view, id), a.volumes[id]
	assignment, release := clustervol.Assignment(v, a.nodeID)
	if assignment == nil && (sent == nil || sent.GetAction() == api.AssignmentChange_REMOVE) {
		delete(a.volumes, id)
		return nil
	}
	change := &api.AssignmentChange{Assignment: &api.Assignment{Item: &api.Assignment_Volume{Volume: assignment}}}
	var changes []*api.AssignmentChange
	switch {
	case assignment == nil: // removed by force
		change.Action, change.Assignment = api.AssignmentChange_REMOVE, sent.GetAssignment()
	case release:
		change.Action = api.AssignmentChange_REMOVE
	default:
		changes = a.volumeSecrets(view, v, assignment)
	}
	if change.GetAction() == api.AssignmentChange_REMOVE {
		changes = a.release(id)
	}
	a.volumes[id] = change
	if proto.Equal(change, sent) {
		return changes
	}
	return append(changes, change)
}

// volumeSecrets adds a volume's secrets to its assignment, and returns the changes that send them.
func (a *assigned) volumeSecrets(view *store.Snapshot, v *api.Volume, assignment *api.VolumeAssignment) []*api.AssignmentChange {
	var changes []*api.AssignmentChange
	for _, ref := range v.GetSpec().GetSecrets() {
		secret := view.Secret(view.IDByName(model.Secrets, ref.GetSecret()))
		assignment.Secrets = append(assignment.Secrets, &api.VolumeSecret{Key: ref.GetKey(), Secret: secret.GetId()})
		if secret != nil && hold(a.secrets, secret.GetId(), v.GetId()) {
			changes = append(changes, &api.AssignmentChange{Assignment: &api.Assignment{Item: &api.Assignment_Secret{Secret: secret}}})
		}
	}
	return changes
}

// UpdateVolumeStatus records that the calling node has unmounted cluster volumes, and returns once that is committed.
func (d *Dispatcher) UpdateVolumeStatus(ctx context.Context, req *api.UpdateVolumeStatusRequest) (*api.UpdateVolumeStatusResponse, error) {
	nodeID, _, err := d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	if _, _, err := d.check(nodeID, req.GetSessionId()); err != nil {
		return nil, err
	}
	var ids []string
	for _, u := range req.GetUpdates() {
		if u.GetUnpublished() {
			ids = append(ids, u.GetId())
		}
	}
	err = d.edit(ctx, ids, func(tx *store.Tx, id string) model.Object {
		if v := clustervol.Released(clustervol.Get(tx.Snapshot(), id), nodeID); v != nil {
			return v
		}
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.UpdateVolumeStatusResponse), nil
}
