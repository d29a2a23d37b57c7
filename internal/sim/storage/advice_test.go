package storage

import (
	"cmp"
	"crypto/rand"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file follows the remedies that status gives for volumes and standbys.

// storageProblems returns the problems and notes of status that have remedies, including the consequences of others.
func (u *user) storageProblems() (list []*skepv1.Problem) {
	overview := health.Evaluate(health.Input{State: u.state.View()}, time.Now())
	for _, top := range slices.Concat(overview.GetDetails(), overview.GetNotes()) {
		for _, p := range append([]*skepv1.Problem{top}, top.GetConsequences()...) {
			if len(p.GetRemedies()) > 0 {
				list = append(list, p)
			}
		}
	}
	return list
}

func (u *user) reports(p *skepv1.Problem) bool {
	return slices.ContainsFunc(u.storageProblems(), func(o *skepv1.Problem) bool { return o.GetSummary() == p.GetSummary() })
}

// offering returns a remedy of status that ends with some steps, or nil, and its problem.
func (u *user) offering(steps []*skepv1.RemedyStep) (*skepv1.Problem, *skepv1.Remedy) {
	for _, p := range u.storageProblems() {
		for _, r := range p.GetRemedies() {
			last := r.GetSteps()[max(0, len(r.GetSteps())-len(steps)):]
			if slices.EqualFunc(last, steps, func(a, b *skepv1.RemedyStep) bool { return proto.Equal(a, b) }) {
				return p, r
			}
		}
	}
	return nil, nil
}

// followAdvice follows one remedy of one problem.
func (u *user) followAdvice() error {
	if len(u.storageProblems()) == 0 {
		return errSkipped
	}
	u.settle()
	problems := u.storageProblems()
	if len(problems) == 0 {
		return errSkipped
	}
	for _, p := range problems {
		u.checkStandbyComesFirst(p)
	}
	p := pick(u, problems...)
	return u.follow(p, pick(u, p.GetRemedies()...))
}

// follow takes the steps of a remedy. They must succeed and end the problem, and no task may lose access to data that
// status has not named.
func (u *user) follow(p *skepv1.Problem, r *skepv1.Remedy) error {
	u.oracle.note("status says: %s. %s", p.GetSummary(), r.GetText())
	for i, step := range r.GetSteps() {
		written := u.writtenCopies()
		switch err := u.takeStep(step); {
		case err == errSkipped: //nolint:errorlint // refusals have the same code
			return errSkipped
		case err != nil:
			u.oracle.fail("the step %q fails: %v", step.GetText(), err)
		}
		if slices.Contains([]skepv1.RemedyStep_Action{skepv1.RemedyStep_ASSIGN, skepv1.RemedyStep_RELEASE, skepv1.RemedyStep_DISMISS}, step.GetAction()) {
			u.checkHidden(r, written)
		}
		u.settle()
		// The swarm reacts to a node that returns or is removed, and to a rollback, so the user reads status again.
		changesMuch := slices.Contains([]skepv1.RemedyStep_Action{
			skepv1.RemedyStep_START_NODE, skepv1.RemedyStep_ACTIVATE_NODE, skepv1.RemedyStep_REMOVE_NODE, skepv1.RemedyStep_ROLLBACK,
		}, step.GetAction())
		if rest := r.GetSteps()[i+1:]; changesMuch && len(rest) > 0 {
			if p, r := u.offering(rest); r != nil {
				return u.follow(p, r)
			}
			return nil
		}
	}
	// The loss of data is reported until it is dismissed.
	isReplacement := remedy.Ends(r, skepv1.RemedyStep_RESTORE) || remedy.Ends(r, skepv1.RemedyStep_FAILOVER) || remedy.Ends(r, skepv1.RemedyStep_RECOVER)
	if u.reports(p) && (!isReplacement || p.GetCode() == problemcode.VolumeWaiting) {
		u.oracle.fail("the remedy has not ended the problem")
	}
	u.counts["remedy: "+r.GetSteps()[len(r.GetSteps())-1].GetAction().String()]++
	u.pass(0)
	return nil
}

// takeStep runs a command, or meets a precondition. It returns errSkipped for what the model cannot do.
func (u *user) takeStep(step *skepv1.RemedyStep) error {
	s, h := u.state.View(), u.host(step.GetNodeId())
	slot := cmp.Or(transfers.Record(s, step.GetSlot()), &skepv1.SlotVolumes{Service: step.GetSlot().GetService(), Slot: step.GetSlot().GetSlot()})
	if step.GetNodeId() != "" && (h == nil || h.id != step.GetNodeId()) && step.GetAction() != skepv1.RemedyStep_POWER_OFF_NODE {
		return errSkipped // its host has another identity now
	}
	switch step.GetAction() {
	case skepv1.RemedyStep_START_NODE:
		u.change(h.name, reconnect)
	case skepv1.RemedyStep_ACTIVATE_NODE:
		u.setNode(h, func(n *api.Node) { n.Spec.Availability = api.NodeSpec_ACTIVE })
	case skepv1.RemedyStep_POWER_OFF_NODE: // which failOver and removeHost do
	case skepv1.RemedyStep_REMOVE_NODE:
		return u.removeHost(h)
	case skepv1.RemedyStep_LABEL_VOLUME:
		return u.labelVolume(step.GetVolume(), step.GetLabel())
	case skepv1.RemedyStep_ASSIGN:
		return u.assignWith(slot, h, step.GetIgnoreStandby())
	case skepv1.RemedyStep_RELEASE:
		return u.releaseWith(slot, step.GetIgnoreStandby())
	case skepv1.RemedyStep_DISMISS:
		return u.dismissAsAdvised(step, slot)
	case skepv1.RemedyStep_CANCEL:
		return u.write(func(tx *store.Tx) error { return transfers.Cancel(tx, rand.Reader, transfers.Active(s, slot)) })
	case skepv1.RemedyStep_MOVE:
		t, err := transfers.New(s, skepv1.VolumeTransfer_MOVE, slot)
		t.ToNodeId = step.GetNodeId()
		if err != nil {
			return err
		}
		return u.completed(u.transfer(t))
	case skepv1.RemedyStep_FAILOVER:
		return u.completed(u.failOver(slot, step.GetNodeIsOff()))
	case skepv1.RemedyStep_RESTORE:
		return u.completed(u.restore(slot))
	case skepv1.RemedyStep_RECOVER:
		return u.completed(u.recoverKept(step.GetVolume()))
	case skepv1.RemedyStep_REMOVE_STANDBY:
		return u.removeKept(step.GetVolume())
	case skepv1.RemedyStep_REMOVE_VOLUME:
		return u.removeVolume(step.GetVolume())
	case skepv1.RemedyStep_REMOVE_SERVICE:
		return u.remove(volumes.Service(s, slot))
	case skepv1.RemedyStep_ROLLBACK:
		service := volumes.Service(s, slot)
		return u.update("roll back", service, func(s *api.ServiceSpec) {
			proto.Reset(s)
			proto.Merge(s, service.GetPreviousSpec())
		})
	default:
		return errSkipped
	}
	return nil
}

func (u *user) dismissAsAdvised(step *skepv1.RemedyStep, slot *skepv1.SlotVolumes) error {
	if !step.GetAllSlots() {
		return u.dismiss(slot)
	}
	for _, slot := range volumes.List(u.state.View(), slot.GetService()) {
		if err := u.dismiss(slot); err != nil {
			return err
		}
	}
	return nil
}

// completed waits for the transfer that has just begun. Whether its nodes can do their part is not for status to know.
func (u *user) completed(refusal error) error {
	if refusal != nil {
		return refusal
	}
	all := transfers.List(u.state.View())
	u.settle()
	if !u.installed[all[len(all)-1].GetId()] {
		return errSkipped
	}
	return nil
}

// checkStandbyComesFirst checks that a problem offers a usable standby, and that before anything that gives up its data.
func (u *user) checkStandbyComesFirst(p *skepv1.Problem) {
	s, offered := u.state.View(), false
	for _, r := range p.GetRemedies() {
		last := r.GetSteps()[len(r.GetSteps())-1]
		offered = offered || last.GetAction() == skepv1.RemedyStep_FAILOVER
		givesUp := last.GetAction() == skepv1.RemedyStep_RELEASE || last.GetAction() == skepv1.RemedyStep_ASSIGN && len(r.GetSteps()) == 1
		if !givesUp || offered {
			continue
		}
		if t, err := transfers.NewFailover(s, last.GetSlot()); err == nil && volumes.HasWritten(s, last.GetSlot(), t.GetFromNodeId()) {
			leavesData := last.GetNodeId() != t.GetFromNodeId() && len(r.GetAbandoned()) > 0
			if leavesData {
				u.oracle.fail("status gives up data before it offers the standby: %s", p.GetText())
			}
		}
	}
}

// writtenCopies returns the copies that have the data of a writer that is still needed.
func (u *user) writtenCopies() []*skepv1.ListedCopy {
	return slices.DeleteFunc(volumes.Copies(u.state.View(), ""), func(c *skepv1.ListedCopy) bool {
		h := u.host(c.GetNodeId())
		hasWrites := h != nil && h.disks[c.GetVolume()] != nil && len(h.disks[c.GetVolume()].writes) > 0
		return !hasWrites || c.GetLost() || !slices.ContainsFunc(c.GetConsumers(), func(o *skepv1.CopyConsumer) bool { return !o.GetReadOnly() && !o.GetFormer() })
	})
}

// checkHidden checks that a remedy names each copy that has lost its last writer since.
func (u *user) checkHidden(r *skepv1.Remedy, before []*skepv1.ListedCopy) {
	after := u.writtenCopies()
	for _, c := range before {
		isWritten := slices.ContainsFunc(after, func(o *skepv1.ListedCopy) bool {
			return o.GetVolume() == c.GetVolume() && o.GetNodeId() == c.GetNodeId()
		})
		isNamed := slices.ContainsFunc(r.GetAbandoned(), func(o *skepv1.AbandonedCopy) bool {
			return o.GetVolume() == c.GetVolume() && o.GetNode() == c.GetHostname()
		})
		if !isWritten && !isNamed {
			u.oracle.fail("the remedy has hidden volume %s on node %s", c.GetVolume(), c.GetHostname())
		}
	}
}
