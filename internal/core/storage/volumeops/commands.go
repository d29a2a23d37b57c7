package volumeops

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Command runs one command. It must be the only one of its transaction, which has the user's scope.
type Command struct {
	Tx     *store.Tx
	Random io.Reader
	// CheckOwner refuses a decision about volumes of another team. It may be nil.
	CheckOwner func(names []string) error
}

// Result describes what a command has done.
type Result struct {
	volumes.Assignment

	// Before are the selected slots as they were.
	Before []*skepv1.SlotVolumes
	// Node is the node of an assignment, and Volumes are the names of the slot's volumes there.
	Node    *api.Node
	Volumes []string
	// Kept are the copies of the standby that the user has chosen to ignore.
	Kept []*skepv1.ListedCopy
	// DismissedBinds are the sources of the bind mounts that status no longer reports.
	DismissedBinds []string
}

// Assign makes a slot use the volumes and directories of a node.
func (c Command) Assign(req *skepv1.AssignVolumesRequest) (r Result, err error) {
	s := c.Tx.Snapshot()
	r.Before, err = Select(s, req.GetSelector())
	if err != nil {
		return r, err
	}
	slot := r.Before[0]
	if len(r.Before) > 1 && !volumes.SharesAll(volumes.Service(s, slot).GetSpec()) {
		return r, model.Errorf(model.Invalid, "service %s has %d slots with volumes: name one, such as %s",
			slot.GetService(), len(r.Before), volumes.SlotName(slot))
	}
	if err := c.checkOwner(slot); err != nil {
		return r, err
	}
	r.Node, err = volumes.NodeNamed(s, req.GetNode())
	if err != nil {
		return r, err
	}
	if err := transfers.CheckAssignment(s, slot, r.Node); err != nil {
		return r, err
	}
	if err := recoveryplan.CheckAssignment(s, slot, r.Node); err != nil {
		return r, err
	}
	r.Assignment, err = volumes.Assign(c.Tx, c.Random, slot, r.Node)
	if err != nil {
		return r, err
	}
	r.Kept, err = c.checkStandby(req.GetSelector(), slot)
	if err != nil {
		return r, err
	}
	assigned := transfers.Record(c.Tx.Snapshot(), slot)
	for _, v := range assigned.GetCurrent().GetVolumes() {
		r.Volumes = append(r.Volumes, v.GetName())
	}
	if err := backups.AcceptCopy(c.Tx, c.Random, assigned); err != nil {
		return r, err
	}
	return r, c.unscoped(func() error { return hostdirs.Assign(c.Tx, c.Random, slot.GetService(), r.Node) })
}

// Release lets slots start on any node, without their data.
func (c Command) Release(selector *skepv1.SlotSelector) (r Result, err error) {
	r.Before, err = Select(c.Tx.Snapshot(), selector)
	if err != nil {
		return r, err
	}
	for _, slot := range r.Before {
		if err := c.release(slot); err != nil {
			return r, err
		}
		if err := c.unscoped(func() error { return recoveries.Release(c.Tx, c.Random, slot.GetService(), slot.GetSlot()) }); err != nil {
			return r, err
		}
		r.Kept, err = c.checkStandby(selector, slot)
		if err != nil {
			return r, err
		}
	}
	service, nodeID := r.Before[0].GetService(), r.Before[0].GetCurrent().GetNodeId()
	isPinned := func(service string) bool {
		return slices.ContainsFunc(volumes.List(c.Tx.Snapshot(), service), func(slot *skepv1.SlotVolumes) bool {
			return slot.GetCurrent().GetNodeId() == nodeID
		})
	}
	return r, c.unscoped(func() error {
		if err := reruns.NoteNewVolume(c.Tx, c.Random, volumes.Service(c.Tx.Snapshot(), r.Before[0])); err != nil {
			return err
		}
		return hostdirs.Release(c.Tx, c.Random, service, nodeID, isPinned)
	})
}

func (c Command) release(slot *skepv1.SlotVolumes) error {
	if err := transfers.CheckRelease(c.Tx.Snapshot(), slot); err != nil {
		return err
	}
	// The slot of a removed service is only forgotten.
	if err := c.checkOwner(slot); err != nil && volumes.Service(c.Tx.Snapshot(), slot) != nil {
		return err
	}
	return volumes.Release(c.Tx, c.Random, slot)
}

// Dismiss accepts the data of slots as it is. For a whole service, that includes its bind mounts.
func (c Command) Dismiss(selector *skepv1.SlotSelector) (r Result, err error) {
	s := c.Tx.Snapshot()
	service := s.Service(s.IDByName(model.Services, selector.GetService())) // nil outside the user's scope
	hasBinds := selector.Slot == nil && len(hostdirs.Binds(service.GetSpec().GetTask())) > 0
	r.Before, err = Select(s, selector)
	if hasOnlyBinds := hasBinds && model.KindOf(err) == model.NotFound; err != nil && !hasOnlyBinds {
		return r, err
	}
	for _, slot := range r.Before {
		if err := c.dismiss(slot); err != nil {
			return r, err
		}
	}
	if !hasBinds {
		return r, nil
	}
	err = c.unscoped(func() (err error) {
		r.DismissedBinds, err = hostdirs.Dismiss(c.Tx, c.Random, model.NameOf(service))
		return err
	})
	return r, err
}

func (c Command) dismiss(slot *skepv1.SlotVolumes) error {
	if err := c.checkOwner(slot); err != nil {
		return err
	}
	if err := backups.AcceptEnd(c.Tx, c.Random, slot); err != nil {
		return err
	}
	if err := backups.AcceptCopy(c.Tx, c.Random, slot); err != nil {
		return err
	}
	return volumes.Dismiss(c.Tx, c.Random, slot)
}

func (c Command) checkOwner(slot volumes.Slot) error {
	if c.CheckOwner == nil {
		return nil
	}
	return c.CheckOwner(volumes.UsedBy(c.Tx.Snapshot(), slot))
}

// unscoped changes the records of bind mounts, which are in no scope. It must be the last step of a command.
func (c Command) unscoped(change func() error) error {
	return c.Tx.As(nil, func(*store.Tx) error { return change() })
}

// checkStandby refuses a command that has taken a slot away from data of which a standby is the last reachable copy.
// If the user has allowed that, it returns the copies that are kept.
func (c Command) checkStandby(selector *skepv1.SlotSelector, slot *skepv1.SlotVolumes) ([]*skepv1.ListedCopy, error) {
	bypassed := standby.Bypassed(c.Tx)
	if len(bypassed) == 0 {
		return nil, nil
	}
	if selector.GetIgnoreStandby() {
		return standby.KeptCopies(c.Tx.Snapshot(), func(b *skepv1.Standby) bool {
			return slices.ContainsFunc(bypassed, func(o *skepv1.Standby) bool { return o.GetId() == b.GetId() })
		}), nil
	}
	failover, _ := transfers.NewFailover(c.Tx.Base().Whole(), slot) // the command itself says why it cannot run
	return nil, model.Errorf(model.Precondition, "the standby on node %s is the last reachable copy of the data of %s, and this command "+
		"would not use it: to use it, %s. To continue without that data, add --ignore-standby; the copy is then kept",
		bypassed[0].GetNode(), volumes.SlotName(slot), transfers.FailoverCommand(c.Tx.Base(), failover))
}
