package remedy

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumeops"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// trial runs steps on a copy of the state, as an admin would.
type trial struct {
	// scoped is the state as the user who asks sees it, and state the result of the steps so far.
	scoped, state *store.Snapshot
	now           time.Time
	ids           counter
	// anyNodeFits is set once the user has promised to let a node run the service.
	anyNodeFits bool
	abandoned   []*skepv1.AbandonedCopy
}

// counter is a source of distinct IDs.
type counter uint64

// Read implements [io.Reader].
func (c *counter) Read(p []byte) (int, error) {
	*c++
	clear(p)
	copy(p[min(len(p), 1):], binary.BigEndian.AppendUint64(nil, uint64(*c)))
	return len(p), nil
}

var errNotApplicable = errors.New("the step does not apply")

// run takes one step, or returns why its command would refuse.
func (t *trial) run(st *step) error {
	tx := store.Begin(t.state, t.state.Index()+1, t.now)
	if err := t.apply(tx, st); err != nil {
		return err
	}
	if st.GetAction() == skepv1.RemedyStep_ASSIGN || st.GetAction() == skepv1.RemedyStep_RELEASE {
		t.abandoned = append(t.abandoned, volumes.Abandoned(t.scoped, tx, st.GetSlot())...)
	}
	t.state = tx.Commit(t.state.Index() + 1)
	return nil
}

func (t *trial) apply(tx *store.Tx, st *step) (err error) {
	if t.startsAnyway(st.GetSlot()) {
		return errNotApplicable
	}
	command := volumeops.Command{Tx: tx, Random: &t.ids}
	switch st.GetAction() {
	case skepv1.RemedyStep_ASSIGN:
		_, err = command.Assign(&skepv1.AssignVolumesRequest{Selector: Selector(st), Node: st.GetNode()})
	case skepv1.RemedyStep_RELEASE:
		_, err = command.Release(Selector(st))
	case skepv1.RemedyStep_DISMISS:
		_, err = command.Dismiss(Selector(st))
	case skepv1.RemedyStep_MOVE, skepv1.RemedyStep_REVERT, skepv1.RemedyStep_RESTORE, skepv1.RemedyStep_FAILOVER, skepv1.RemedyStep_RECOVER:
		err = t.transfer(tx, st)
	case skepv1.RemedyStep_CANCEL:
		err = t.cancel(tx, st.GetSlot())
	case skepv1.RemedyStep_REMOVE_VOLUME:
		err = cmp.Or(volumes.CheckRemoval(t.state, st.GetVolume()), transfers.CheckEnded(t.state, st.GetVolume()),
			volumes.Forget(tx, &t.ids, st.GetVolume()))
	case skepv1.RemedyStep_REMOVE_STANDBY:
		err = t.removeStandby(tx, st.GetVolume())
	case skepv1.RemedyStep_REMOVE_NODE:
		err = cmp.Or(volumeops.RemoveNode(tx, &t.ids, st.GetNodeId()), t.endTransfers(tx))
	case skepv1.RemedyStep_START_NODE, skepv1.RemedyStep_ACTIVATE_NODE:
		err = changeNode(tx, st)
	case skepv1.RemedyStep_ALLOW_NODE:
		t.anyNodeFits = true
	case skepv1.RemedyStep_LABEL_VOLUME:
		err = labelVolume(tx, st)
	case skepv1.RemedyStep_SCALE, skepv1.RemedyStep_ROLLBACK, skepv1.RemedyStep_REMOVE_SERVICE:
		err = changeService(tx, st)
	default: // it changes nothing in the state
	}
	return err
}

// startsAnyway reports whether an earlier step has removed the node of a slot that does not wait for its data after that.
func (t *trial) startsAnyway(slot *skepv1.Slot) bool {
	if slot == nil {
		return false
	}
	from, after := transfers.Record(t.scoped, slot).GetCurrent().GetNodeId(), transfers.Record(t.state, slot)
	isRemoved := t.scoped.Node(from) != nil && t.state.Node(from) == nil
	return isRemoved && (after.GetCurrent() == nil || !after.GetProtected() && !after.GetGuarded())
}

func (t *trial) removeStandby(tx *store.Tx, name string) error {
	b, err := standby.FindKept(t.state, name)
	if err != nil {
		return err
	}
	return standby.Discard(tx, &t.ids, b)
}

func changeNode(tx *store.Tx, st *step) error {
	if tx.Snapshot().Node(st.GetNodeId()) == nil {
		return errNotApplicable
	}
	n := model.Clone(tx.Snapshot().Node(st.GetNodeId()))
	if st.GetAction() == skepv1.RemedyStep_START_NODE {
		n.Status = &api.NodeStatus{State: api.NodeStatus_READY, Addr: n.GetStatus().GetAddr()}
	} else {
		n.Spec.Availability = api.NodeSpec_ACTIVE
	}
	return tx.Update(n)
}

// changeService does what a command and the orchestrator do to a service, as far as that concerns its data.
func changeService(tx *store.Tx, st *step) error {
	stored := volumes.Service(tx.Snapshot(), st.GetSlot())
	if stored == nil {
		return errNotApplicable
	}
	service := model.Clone(stored)
	switch action := st.GetAction(); {
	case action == skepv1.RemedyStep_REMOVE_SERVICE:
		return tx.Remove(model.Services, service.GetId())
	case action == skepv1.RemedyStep_ROLLBACK && service.GetPreviousSpec() != nil:
		service.Spec, service.PreviousSpec = service.GetPreviousSpec(), service.GetSpec()
	case action == skepv1.RemedyStep_SCALE && service.GetSpec().GetReplicated() != nil:
		service.Spec.GetReplicated().Replicas = st.GetReplicas()
	default:
		return errNotApplicable
	}
	for _, task := range slices.Collect(tx.Snapshot().TasksByService(service.GetId())) {
		if st.GetAction() == skepv1.RemedyStep_SCALE && task.GetSlot() > st.GetReplicas() {
			if err := tx.Remove(model.Tasks, task.GetId()); err != nil {
				return err
			}
		}
	}
	return tx.Update(service)
}

// labelVolume labels all mounts of a volume, as a compose file does.
func labelVolume(tx *store.Tx, st *step) error {
	isVolume := func(m *api.Mount) bool { return m.GetType() == api.Mount_VOLUME && m.GetSource() == st.GetVolume() }
	for _, service := range slices.Collect(tx.Snapshot().Services()) {
		if !slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetMounts(), isVolume) {
			continue
		}
		service = model.Clone(service)
		for _, m := range service.GetSpec().GetTask().GetContainer().GetMounts() {
			if isVolume(m) {
				m.VolumeOptions = cmp.Or(m.GetVolumeOptions(), new(api.Mount_VolumeOptions))
				m.VolumeOptions.Labels = map[string]string{volumespec.CopiesLabel: st.GetLabel()}
			}
		}
		if why := volumes.CopiesFault(service.GetSpec()); why != "" {
			return errors.New(why)
		}
		if err := tx.Update(service); err != nil {
			return err
		}
	}
	return nil
}
