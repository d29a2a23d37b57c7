package volumes

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides whether a volume may be deleted, and removes its record.

// CheckRemoval returns why a volume may not be deleted on all nodes.
func CheckRemoval(s *store.Snapshot, name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	rs := open(s)
	for service := range rs.s.Services() {
		if !rs.mayMount(service, name) {
			continue
		}
		if s.Service(service.GetId()) == nil {
			return model.Errorf(model.Precondition, "a service outside your scope mounts volume %s: ask an admin to remove it", name)
		}
		return model.Errorf(model.Precondition, "service %s mounts volume %s: remove the service with `skep rm --service %[1]s`, or deploy it "+
			"without the volume", model.NameOf(service), name)
	}
	for _, u := range rs.copiesNamed(name) {
		if err := rs.checkDeletable(u); err != nil {
			return err
		}
	}
	return nil
}

// CheckCopyRemoval returns why the copy of a volume on one node may not be deleted.
func CheckCopyRemoval(s *store.Snapshot, name, nodeID string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	rs := open(s)
	for _, u := range rs.copiesNamed(name) {
		if u.copy.GetNodeId() != nodeID {
			continue
		}
		if rs.roleOf(u.record, u.copy) != skepv1.ListedCopy_UNUSED {
			return model.Errorf(model.Precondition, "the copy of volume %s on node %s holds the data of a service: --node deletes only "+
				"copies that `skep volume ls` shows as unused", name, u.copy.GetHostname())
		}
		if err := rs.checkDeletable(u); err != nil {
			return err
		}
	}
	return nil
}

// checkDeletable returns why the node of a copy cannot delete it now.
func (rs *recordSet) checkDeletable(u namedCopy) error {
	if n := rs.s.Node(u.copy.GetNodeId()); n != nil && down(n) && !u.copy.GetLost() {
		return model.Errorf(model.Precondition, "volume %s has a copy on node %s, which is down: bring it back, or remove it with "+
			"`skep nodes rm %[2]s`", u.copy.GetName(), u.copy.GetHostname())
	}
	if held := first(u.record.GetUsers(), func(o *consumer) bool { return o.GetHold() != nil && o.GetNodeId() != "" }); held != nil {
		return model.Errorf(model.Precondition, "volume %s is %s: try again afterwards", u.copy.GetName(), held.GetHold().GetText())
	}
	return nil
}

// mayMount reports whether the spec of a service mounts a volume, in one of its replicas and on some node.
func (rs *recordSet) mayMount(service *api.Service, name string) bool {
	all := service.GetSpec().GetTask().GetContainer().GetMounts()
	return slices.ContainsFunc(all, func(m *api.Mount) bool { return rs.mounts(service, m, name) })
}

// mounts is mayMount for one mount of the service.
func (rs *recordSet) mounts(service *api.Service, m *api.Mount, name string) bool {
	if m.GetType() != api.Mount_VOLUME {
		return false
	}
	return m.GetSource() == name || strings.Contains(m.GetSource(), "{{") && rs.expandsTo(service, m.GetSource(), name)
}

// expandsTo reports whether a template yields a name for one of the slots that a service has or would fill first.
func (rs *recordSet) expandsTo(service *api.Service, template, name string) bool {
	slots := []uint64{firstSlot(rs.s, service.GetSpec())}
	for t := range rs.s.TasksByService(service.GetId()) {
		if t.GetDesiredState() != api.TaskState_REMOVE {
			slots = append(slots, t.GetSlot())
		}
	}
	slices.Sort(slots)
	for _, slot := range slices.Compact(slots) {
		for n := range rs.s.Nodes() {
			if expand(standIn(service, slot), template, TemplateNode(n)) == name {
				return true
			}
			if !strings.Contains(template, ".Node.") {
				break
			}
		}
	}
	return false
}

// namedCopy is a copy with its record, whose name differs if it has the node in it.
type namedCopy struct {
	record *record
	copy   *nodeCopy
}

func (rs *recordSet) copiesNamed(name string) (list []namedCopy) {
	for _, r := range rs.all() {
		for _, c := range r.GetCopies() {
			if c.GetName() == name {
				list = append(list, namedCopy{r, c})
			}
		}
	}
	return list
}

// ConsumersOf returns the slots that have used a volume, whatever the snapshot's scope.
func ConsumersOf(s *store.Snapshot, name string) (slots []*skepv1.Slot) {
	for _, u := range open(s).get(name).GetUsers() {
		slots = append(slots, SlotOf(u))
	}
	return slots
}

// Forget removes a volume that has been deleted from the records, so that its next task starts empty on any node.
func Forget(tx *store.Tx, random io.Reader, name string) error {
	if err := projectvolumes.Forget(tx, name); err != nil {
		return err
	}
	rs := open(tx.Snapshot())
	for _, named := range rs.copiesNamed(name) {
		named.forget()
	}
	r := rs.get(name)
	r.Users, r.Copies, r.SupersededIds = nil, nil, nil
	return rs.save(tx, random)
}

// ForgetCopy removes an unused copy that has been deleted from the records.
func ForgetCopy(tx *store.Tx, random io.Reader, name, nodeID string) error {
	rs := open(tx.Snapshot())
	for _, named := range rs.copiesNamed(name) {
		if named.copy.GetNodeId() == nodeID {
			named.forget()
		}
	}
	return rs.save(tx, random)
}

// ForgetLost removes the copies on some lost nodes from the records, apart from those that a consumer is still bound
// to.
func ForgetLost(tx *store.Tx, random io.Reader, isLost func(nodeID string) bool) error {
	rs := open(tx.Snapshot())
	var hasRemoved bool
	for _, r := range rs.all() {
		for _, c := range slices.Clone(r.GetCopies()) {
			if rs.s.Node(c.GetNodeId()) == nil && len(consumersOn(r, c.GetNodeId())) == 0 && isLost(c.GetNodeId()) {
				removeCopy(r, c)
				hasRemoved = true
			}
		}
	}
	if !hasRemoved {
		return nil
	}
	return rs.save(tx, random)
}

func (n namedCopy) forget() {
	for _, u := range consumersOn(n.record, n.copy.GetNodeId()) {
		removeConsumer(n.record, u)
	}
	removeCopy(n.record, n.copy)
}

// DeleteCopyAdvice returns how to get rid of an unused copy that is in the way. It begins with a verb.
func DeleteCopyAdvice(volume, node string) string {
	return fmt.Sprintf("delete that copy with `skep volume rm --node %s %s` if it holds nothing of value", node, volume)
}
