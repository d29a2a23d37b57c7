package volumemover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// RemoveVolume implements skepv1.TransfersServer.
func (m *Mover) RemoveVolume(ctx context.Context, req *skepv1.RemoveVolumeRequest) (*skepv1.RemoveVolumeResponse, error) {
	r, err := m.planRemoval(ctx, req.GetName(), req.GetNode())
	if err == nil && !req.GetDryRun() {
		err = m.remove(ctx, r)
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return r.RemoveVolumeResponse, nil
}

// removal is what deleting a volume involves.
type removal struct {
	*skepv1.RemoveVolumeResponse

	name string
	// only is the ID of the node whose copy is deleted, or "" if all are.
	only string
	// recorded are the copies that the swarm knows of, and retained the transfers that have kept an old one.
	recorded []*skepv1.ListedCopy
	retained []*skepv1.VolumeTransfer
}

// planRemoval finds the copies of a volume, on one node or on all for "", and checks that the caller may delete them.
func (m *Mover) planRemoval(ctx context.Context, name, node string) (*removal, error) {
	s, err := m.Read(ctx)
	if err != nil {
		return nil, err
	}
	user, err := scope.Of(ctx, s.Whole())
	if err != nil {
		return nil, err
	}
	if user != nil && !user.Scope.Holds(name) {
		return nil, model.Errorf(model.Denied, "volume %.255s is outside the scope of user %s: ask an admin", name, user.User)
	}
	r := &removal{RemoveVolumeResponse: new(skepv1.RemoveVolumeResponse), name: name}
	copies := slices.DeleteFunc(volumes.Copies(s.Whole(), ""), func(c *skepv1.ListedCopy) bool { return c.GetVolume() != name })
	if node != "" {
		r.only, err = nodeOfCopy(s, copies, node)
		if err != nil {
			return nil, err
		}
	}
	if err := r.check(s); err != nil {
		return nil, err
	}
	r.recorded = slices.DeleteFunc(copies, func(c *skepv1.ListedCopy) bool { return !r.includes(c.GetNodeId()) })
	for _, c := range r.recorded {
		if c.GetNodeRemoved() && !c.GetLost() {
			r.Warnings = append(r.Warnings, fmt.Sprintf("the removed node %s keeps its copy of %s: if it joins again, tasks can start on "+
				"that data, so repeat this command first", c.GetHostname(), name))
		}
	}
	if err := cmp.Or(r.addRetained(s.Whole()), m.findCopies(ctx, s.Whole(), r)); err != nil {
		return nil, err
	}
	if r.only != "" {
		if len(r.GetCopies())+len(r.recorded) == 0 {
			return nil, model.Errorf(model.NotFound, "node %s has no volume named %s: `skep volume ls` lists the copies", node, name)
		}
		return r, nil
	}
	consumers, standbys := volumes.ConsumersOf(s, name), standby.Holding(s, name)
	for _, b := range standbys {
		r.Warnings = append(r.Warnings, fmt.Sprintf("the standby copy of %s on node %s, from %s, is deleted too",
			name, b.GetNode(), b.GetSeal().GetTime().AsTime().Format(time.RFC3339)))
	}
	if len(r.GetCopies())+len(r.recorded)+len(r.retained)+len(consumers)+len(standbys) == 0 {
		return nil, model.Errorf(model.NotFound, "no reachable node has a volume named %s: `skep volume ls` lists the volumes", name)
	}
	for _, status := range backups.List(s) {
		isOwn := slices.ContainsFunc(consumers, func(slot *skepv1.Slot) bool { return backups.OwnSeries(slot) == backups.SeriesOf(status) })
		if status.GetGood() != nil && (isOwn || backups.Contains(status.GetGood(), name)) {
			r.BackedUp = append(r.BackedUp, volumes.SlotName(status.GetSlot()))
		}
	}
	return r, nil
}

// nodeOfCopy returns the ID of the node with a name or ID. That is a removed node if only its copy is unused: a new server
// may have taken its name.
func nodeOfCopy(s *store.Snapshot, copies []*skepv1.ListedCopy, name string) (string, error) {
	n, err := volumes.NodeNamed(s, name)
	var removed string
	for _, c := range copies {
		switch isNamed := c.GetHostname() == name || c.GetNodeId() == name; {
		case c.GetRole() != skepv1.ListedCopy_UNUSED || !isNamed:
		case c.GetNodeRemoved():
			removed = c.GetNodeId()
		default:
			return n.GetId(), err
		}
	}
	if removed != "" {
		return removed, nil
	}
	return n.GetId(), err
}

// check returns why the state does not allow the removal.
func (r *removal) check(s *store.Snapshot) error {
	if r.only != "" {
		return volumes.CheckCopyRemoval(s, r.name, r.only)
	}
	return volumes.CheckRemoval(s, r.name)
}

// includes reports whether the copy on a node is to be deleted.
func (r *removal) includes(nodeID string) bool { return r.only == "" || r.only == nodeID }

// addRetained adds the old copies that moves and restores have hidden.
func (r *removal) addRetained(s *store.Snapshot) error {
	if err := transfers.CheckEnded(s, r.name); err != nil {
		return err
	}
	for _, t := range transfers.List(s) {
		if slices.Contains(transfers.Names(t), r.name) && r.only == "" && transfers.Retains(s, t) {
			if err := transfers.CheckNode(s.Node(t.GetFromNodeId())); err != nil {
				return model.Errorf(model.Precondition, "the %s has kept an old copy, but %v: bring it back, or remove it with `skep nodes rm %s`",
					transfers.Title(t), err, t.GetFrom())
			}
			r.retained = append(r.retained, t)
			r.Warnings = append(r.Warnings, fmt.Sprintf("the old copy of %s that node %s keeps for `skep volume revert` is deleted too",
				strings.Join(transfers.Names(t), " and "), t.GetFrom()))
		}
	}
	return nil
}

// findCopies asks all nodes for the volume. It orders the copies by node, with the home last, so that a removal that fails
// halfway has not touched that.
func (m *Mover) findCopies(ctx context.Context, s *store.Snapshot, r *removal) error {
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(listNodes)
	for n := range s.Nodes() {
		if !r.includes(n.GetId()) {
			continue
		}
		group.Go(func() error {
			list, err := m.volumesOf(ctx, n, r.name)
			mu.Lock()
			defer mu.Unlock()
			return r.addCopy(n, list, err)
		})
	}
	err := group.Wait()
	order := func(v *skepv1.NodeVolume) int {
		if r.recordedOn(v.GetNodeId()).GetRole() == skepv1.ListedCopy_HOME {
			return 1
		}
		return 0
	}
	slices.SortFunc(r.GetCopies(), func(a, b *skepv1.NodeVolume) int {
		return cmp.Or(cmp.Compare(order(a), order(b)), cmp.Compare(a.GetHostname(), b.GetHostname()))
	})
	slices.Sort(r.GetWarnings())
	return err
}

// recordedOn returns the recorded copy on a node, or nil.
func (r *removal) recordedOn(nodeID string) *skepv1.ListedCopy {
	if i := slices.IndexFunc(r.recorded, func(c *skepv1.ListedCopy) bool { return c.GetNodeId() == nodeID }); i >= 0 {
		return r.recorded[i]
	}
	return nil
}

// addCopy adds the copy that a node has listed, if any, and returns why it cannot be deleted. failure is why it has not
// answered.
func (r *removal) addCopy(n *api.Node, list []*skepv1.NodeVolume, failure error) error {
	node, recorded := model.NodeName(n), r.recordedOn(n.GetId())
	switch {
	case failure != nil && (r.only != "" || recorded != nil && !recorded.GetLost()):
		return model.Errorf(model.Precondition, "volume %s has a copy on node %s, which cannot delete it: %v", r.name, node, failure)
	case failure != nil:
		r.Warnings = append(r.Warnings, "a copy that the swarm does not know of would stay: "+failure.Error())
		return nil //nolint:nilerr // it has become a warning
	case len(list) == 0:
		return nil
	}
	switch v := list[0]; {
	case v.GetDriver() != "local":
		return model.Errorf(model.Precondition, "volume %s on node %s has the driver %s, whose data other nodes may use: "+
			"remove it there with `docker volume rm`", r.name, node, v.GetDriver())
	case len(v.GetContainers()) > 0:
		return model.Errorf(model.Precondition, "a standalone container mounts volume %s on node %s: remove that first", r.name, node)
	case len(v.GetTasks()) > 0:
		return model.Errorf(model.Precondition, "a task still runs with volume %s on node %s: try again when it has stopped", r.name, node)
	default:
		r.Copies = append(r.Copies, &skepv1.NodeVolume{
			Name: r.name, NodeId: n.GetId(), Hostname: node, Driver: v.GetDriver(), Bytes: v.GetBytes(), WrittenAt: v.GetWrittenAt(),
		})
		return nil
	}
}

// remove deletes the copies, and then the record. It can be repeated after a failure.
func (m *Mover) remove(ctx context.Context, r *removal) error {
	for _, t := range r.retained {
		if err := m.tell(ctx, t.GetFromNodeId(), skepv1.VolumeCall_PURGE, t); err != nil {
			return fmt.Errorf("delete the old copy of volume %s: %w", r.name, err)
		}
		if err := m.update(ctx, func(tx *store.Tx) error { return transfers.Remove(tx, t) }); err != nil {
			return err
		}
	}
	for _, c := range r.GetCopies() {
		if _, err := m.call(ctx, c.GetNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_REMOVE, Names: []string{r.name}}); err != nil {
			return fmt.Errorf("delete volume %s: %w", r.name, err)
		}
	}
	return m.update(ctx, func(tx *store.Tx) error {
		if r.check(tx.Snapshot()) != nil {
			return model.Errorf(model.Conflict, "volume %s was deleted, but it has come into use meanwhile: see `skep status`", r.name)
		}
		if r.only != "" {
			return volumes.ForgetCopy(tx, m.cfg.Random, r.name, r.only)
		}
		return errors.Join(volumes.Forget(tx, m.cfg.Random, r.name), standby.Forget(tx, m.cfg.Random, r.name))
	})
}
