package volumemover

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/placement"
)

// defaultRate limits a copy while tasks run, in bytes per second. It shares links and disks with them.
const defaultRate = 256 << 20

// Start completes a transfer from transfers.New, checks it with the nodes, and stores it unless dryRun is set. s is what
// the calling user sees. node is the target that they have named, or "".
func (m *Mover) Start(
	ctx context.Context, s *store.Snapshot, t *skepv1.VolumeTransfer, node string, dryRun bool,
) (*skepv1.VolumeTransfer, error) {
	if err := setTarget(s, t, node); err != nil {
		return nil, err
	}
	warnings, err := m.check(ctx, s, t, dryRun)
	if len(warnings) > 0 && len(t.GetVolumes())+len(t.GetDirectories()) == 0 {
		err = model.Errorf(model.Exists, "there is nothing to restore: %s", strings.Join(warnings, "; "))
	}
	if err == nil && !dryRun {
		err = m.users.Update(ctx, func(tx *store.Tx) error { return transfers.Begin(tx, m.cfg.Random, t) })
	}
	if err != nil {
		return nil, err
	}
	shown := m.forUsers(t)
	shown.Warnings = warnings
	return shown, nil
}

// setTarget sets the target of a transfer to the node with a name, unless that is "".
func setTarget(s *store.Snapshot, t *skepv1.VolumeTransfer, node string) error {
	if node == "" {
		return nil
	}
	n, err := volumes.NodeNamed(s, node)
	if err == nil {
		t.ToNodeId, t.To = n.GetId(), model.NodeName(n)
	}
	return err
}

// check completes the transfer of a user, and returns a warning for each directory that it leaves out.
func (m *Mover) check(ctx context.Context, s *store.Snapshot, t *skepv1.VolumeTransfer, dryRun bool) (warnings []string, _ error) {
	err := m.plan(ctx, s, t, nil, dryRun)
	err = cmp.Or(scope.CheckVolumes(ctx, s.Whole(), transfers.Names(t)), err)
	if err != nil {
		return nil, err
	}
	return dropSkipped(t), nil
}

// plan gathers the slots of a transfer and chooses its target. A target that it chooses itself is not in avoid.
func (m *Mover) plan(ctx context.Context, s *store.Snapshot, t *skepv1.VolumeTransfer, avoid []string, dryRun bool) (err error) {
	if t.GetKind() == skepv1.VolumeTransfer_MOVE && t.GetToNodeId() == t.GetFromNodeId() {
		return model.Errorf(model.Precondition, "the data of %s is on node %s already", volumes.SlotName(t.GetSlots()[0]), t.GetTo())
	}
	t.Id, err = model.NewID(m.cfg.Random)
	if err != nil {
		return err
	}
	t.Rate = cmp.Or(t.GetRate(), defaultRate)
	if err := gather(s, t); err != nil {
		return err
	}
	return chooseTarget(ctx, s, t, avoid, func(ctx context.Context, t *skepv1.VolumeTransfer) error {
		if err := transfers.CheckStart(s, t); err != nil {
			return err
		}
		if fromBackups(t) {
			return m.checkRestore(ctx, s, t, dryRun)
		}
		return m.checkNodes(ctx, t, true)
	})
}

// targetCheck returns why the target node of a transfer will not do. After an error of kind Exists, Exhausted or Denied,
// another node may.
type targetCheck func(context.Context, *skepv1.VolumeTransfer) error

// chooseTarget checks the target node of a transfer, or sets one that is not in avoid.
func chooseTarget(ctx context.Context, s *store.Snapshot, t *skepv1.VolumeTransfer, avoid []string, check targetCheck) error {
	chosen := t.GetToNodeId() == ""
	var first error
	for scheduler := placement.Scheduler(s.Whole(), s.Whole().Tasks()); ; {
		to, err := transfers.Place(s, scheduler, t, avoid)
		if err != nil {
			return cmp.Or(first, err)
		}
		t.ToNodeId, t.To = to.GetId(), model.NodeName(to)
		if err := cmp.Or(transfers.CheckNode(to), gather(s, t)); err != nil {
			return err
		}
		constraints, _ := constraint.ParseConstraints(teams.NodesOf(s, transfers.Owner(t))) // validated when stored
		err = model.Errorf(model.Denied, "node %s is not one of the team's nodes", t.GetTo())
		if constraint.MatchAll(constraints, to) {
			err = check(ctx, t)
		}
		if kind := model.KindOf(err); err == nil || !chosen || kind != model.Exists && kind != model.Exhausted && kind != model.Denied {
			return err
		}
		first, avoid, t.ToNodeId, t.To = cmp.Or(first, err), append(avoid, to.GetId()), "", ""
	}
}

// gather is transfers.Gather within the user's scope. It does not name what the user may not see.
func gather(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	if len(t.GetSlots()) == 0 {
		return nil
	}
	err := transfers.Gather(s, t)
	if err == nil && len(t.GetVolumes())+len(t.GetDirectories()) == 0 {
		err = model.Errorf(model.Precondition, "%s has no local volume", volumes.SlotName(t.GetSlots()[0]))
	}
	return cmp.Or(checkScope(s, t), err)
}

// checkScope returns an error if the user does not see all slots of a transfer.
func checkScope(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	for _, slot := range t.GetSlots()[1:] {
		if transfers.Record(s, slot) == nil && volumes.Service(s, slot) == nil {
			return model.Errorf(model.Denied, "a service outside your scope shares the volumes of %s: ask an admin",
				volumes.SlotName(t.GetSlots()[0]))
		}
	}
	return nil
}

// checkNodes asks the nodes whether a transfer can work. If first is set, it also fills in the volumes, and checks that
// the target has room. Otherwise the source node reserves the space that it needs once the tasks have stopped.
func (m *Mover) checkNodes(ctx context.Context, t *skepv1.VolumeTransfer, first bool) error {
	if transfers.IsFailover(t) {
		if _, err := m.describeTarget(ctx, t); err != nil || !first {
			return err
		}
		return m.fillInFromSeal(ctx, t)
	}
	target, err := m.describeNodes(ctx, t, first)
	if err != nil || !first || t.GetKind() == skepv1.VolumeTransfer_REVERT {
		return err
	}
	if transfers.UsesStandby(t) {
		return m.fillInFromSeal(ctx, t)
	}
	return checkRoom(t, target)
}

// describeNodes checks the volumes on both nodes of a transfer, and describes those on the target. first is as for
// checkNodes.
func (m *Mover) describeNodes(ctx context.Context, t *skepv1.VolumeTransfer, first bool) (*skepv1.VolumeReply, error) {
	old := new(skepv1.VolumeReply)
	if len(t.GetVolumes()) == 0 {
		return old, nil
	}
	if transfers.HasSource(t) {
		describe := &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE, Names: transfers.Names(t)}
		if !first {
			describe.Transfer = t
		}
		var err error
		old, err = m.call(ctx, t.GetFromNodeId(), describe)
		if err != nil {
			return nil, err
		}
	}
	if first {
		if err := m.fillIn(t, old.GetVolumes()); err != nil {
			return nil, err
		}
	}
	if err := checkSource(t, old.GetVolumes()); err != nil || t.GetToNodeId() == t.GetFromNodeId() {
		return old, err
	}
	return m.describeTarget(ctx, t)
}

// checkSource returns why the old copies of a transfer cannot be replaced.
func checkSource(t *skepv1.VolumeTransfer, old []*skepv1.NodeVolume) error {
	for _, v := range old {
		switch {
		case v.GetFixed() != "" && (!v.GetOwnDisk() || transfers.Relocates(t)):
			return model.Errorf(model.Precondition, "volume %s on node %s cannot be moved or replaced: %s", v.GetName(), t.GetFrom(), v.GetFixed())
		case len(v.GetContainers()) > 0:
			return model.Errorf(model.Precondition, "the standalone container %s on node %s also mounts volume %s: remove it first",
				strings.Join(v.GetContainers(), ", "), t.GetFrom(), v.GetName())
		}
	}
	return nil
}

// describeTarget fails if a volume is in the way on a target that is not the source. An empty disk that is mounted for
// a volume is not in the way of a restore or a revert.
func (m *Mover) describeTarget(ctx context.Context, t *skepv1.VolumeTransfer) (*skepv1.VolumeReply, error) {
	target, err := m.call(ctx, t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE, Names: transfers.Names(t)})
	if err != nil {
		return nil, err
	}
	for _, v := range target.GetVolumes() {
		unused := v.GetOwnDisk() && v.GetBytes() == 0 && len(v.GetTasks())+len(v.GetContainers()) == 0
		if !unused || transfers.Relocates(t) {
			return nil, nameTaken(m.cfg.State.View(), t, v.GetName())
		}
	}
	return target, nil
}

// nameTaken returns the error for a volume that is in the way on the target node.
func nameTaken(s *store.Snapshot, t *skepv1.VolumeTransfer, name string) error {
	another := "choose another node"
	if transfers.IsFailover(t) { // users do not choose the node of a standby
		another = "add a node"
	}
	advice := another + ", or " + volumes.DeleteCopyAdvice(name, t.GetTo())
	if transfers.UsesStandby(t) && !transfers.IsFailover(t) { // a kept one stays where it is
		another, advice = "move that to another node", volumes.DeleteCopyAdvice(name, t.GetTo())
	}
	if slices.ContainsFunc(volumes.List(s, ""), func(r *skepv1.SlotVolumes) bool {
		return r.GetCurrent().GetNodeId() == t.GetToNodeId() && volumes.Has(r.GetCurrent(), name)
	}) {
		advice = "it holds the data of a service, so " + another + ". If `skep volume ls` shows a replica that was removed, " +
			"give its data up with `skep volume release SERVICE.SLOT`"
		if len(t.GetSlots()) == 0 {
			advice = "it holds the data of a service, so choose another name. To replace that data with the copy, " +
				"first remove the services that mount the volume, and delete it with `skep volume rm " + name + "`"
		}
	}
	return model.Errorf(model.Exists, "node %s has another volume named %s, and Skep never merges or overwrites volumes: %s",
		t.GetTo(), name, advice)
}

// fillIn completes the volumes of a transfer from those on its source node.
func (m *Mover) fillIn(t *skepv1.VolumeTransfer, old []*skepv1.NodeVolume) error {
	move, bytes := transfers.Relocates(t), uint64(0)
	for _, v := range t.GetVolumes() {
		var found *skepv1.NodeVolume
		if i := slices.IndexFunc(old, func(o *skepv1.NodeVolume) bool { return o.GetName() == v.GetName() }); i >= 0 {
			found, v.Labels = old[i], old[i].GetLabels()
		}
		if move && found.GetFixed() == "" && (found.GetId() == "" || v.GetOldId() != "" && v.GetOldId() != found.GetId()) {
			return model.Errorf(model.Precondition, "volume %s was deleted or replaced on node %s", v.GetName(), t.GetFrom())
		}
		v.OldId, bytes = found.GetId(), bytes+uint64(max(0, found.GetBytes()))
	}
	if move {
		t.Bytes = bytes
	}
	return m.assignNewIDs(t)
}

func (m *Mover) assignNewIDs(t *skepv1.VolumeTransfer) (err error) {
	for _, v := range t.GetVolumes() {
		v.NewId, err = model.NewID(m.cfg.Random)
		if err != nil {
			return err
		}
	}
	return nil
}
