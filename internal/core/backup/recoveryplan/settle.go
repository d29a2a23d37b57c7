package recoveryplan

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file records what has become of places, and frees services from their lost nodes.

// keepFor is how long the record of a complete recovery stays, so that the command can be repeated.
const keepFor = 7 * 24 * time.Hour

// IsComplete reports whether a recovery, which may be nil, has nothing left to restore or to decide.
func IsComplete(r *skepv1.Recovery) bool {
	return !slices.ContainsFunc(r.GetPlaces(), recoveries.IsPending) && !slices.ContainsFunc(r.GetImages(), recoveries.IsDue)
}

// AwaitsRestores reports whether a recovery, which may be nil, has yet to restore something that the target has.
func AwaitsRestores(s *store.Snapshot, r *skepv1.Recovery) bool {
	isAwaited := func(p *skepv1.RecoveryPlace) bool {
		return recoveries.IsPending(p) && HasFiles(p) && len(liveSlots(s, []*skepv1.RecoveryPlace{p})) > 0
	}
	return slices.ContainsFunc(r.GetPlaces(), isAwaited) || slices.ContainsFunc(r.GetImages(), recoveries.IsDue)
}

// Unrestored returns the places of a slot that the recovery has yet to restore, including those whose restore has failed.
func Unrestored(s *store.Snapshot, slot volumes.Slot) []*skepv1.RecoveryPlace {
	places := recoveries.Awaited(s, recoveries.Get(s), volumes.Service(s, slot).GetSpec(), slot.GetSlot())
	return slices.DeleteFunc(places, func(p *skepv1.RecoveryPlace) bool { return !HasFiles(p) && p.GetError() == "" })
}

// CheckAssignment refuses to give a slot a node without its data, while the recovery has yet to restore that. The recovery
// would take the new, empty volume for the user's choice.
func CheckAssignment(s *store.Snapshot, slot volumes.Slot, node *api.Node) error {
	for _, p := range Unrestored(s, slot) {
		if !recoveries.IsDirectory(p) && !volumes.HasDataOn(s, p.GetName(), node.GetId()) {
			return model.Errorf(model.Precondition, "node %s is not known to have volume %s, which the recovery has yet to restore: "+
				"`skep backup restore --from` continues that, and says what it needs", model.NodeName(node), p.GetName())
		}
	}
	return nil
}

// Settle records the restores that have failed and the places that nodes still have. It gives a node to each service
// that is only tied to a lost one, and forgets the copies that restores have replaced. self is the ID of the node for
// the services that have no better one.
func Settle(tx *store.Tx, random io.Reader, self string) error {
	r := recoveries.Get(tx.Snapshot())
	if r == nil {
		return nil
	}
	if IsComplete(r) && tx.Now().Sub(r.GetStartedAt().AsTime()) > keepFor {
		return recoveries.Remove(tx)
	}
	before := proto.CloneOf(r)
	for _, p := range r.GetPlaces() {
		if recoveries.IsPending(p) {
			observe(tx.Snapshot(), p)
		}
	}
	if !proto.Equal(before, r) {
		if err := recoveries.Put(tx, random, r); err != nil {
			return err
		}
	}
	for _, service := range slices.Collect(tx.Snapshot().Services()) {
		if err := rehome(tx, random, r, service, self); err != nil {
			return err
		}
	}
	return volumes.ForgetLost(tx, random, func(nodeID string) bool {
		isAwaited := func(p *skepv1.RecoveryPlace) bool { return p.GetNodeId() == nodeID && recoveries.IsPending(p) }
		_, isLost := lostHost(tx.Snapshot(), r, nodeID)
		return isLost && !slices.ContainsFunc(r.GetPlaces(), isAwaited)
	})
}

func observe(s *store.Snapshot, p *skepv1.RecoveryPlace) {
	if t := transferOf(s, p); t != nil && !transfers.Ended(t) {
		return
	} else if t.GetStep() == skepv1.VolumeTransfer_FAILED {
		p.Error = "its restore has failed: " + t.GetError()
	}
	p.TransferId, p.ToNodeId = "", ""
	if model.NodeReady(s.Node(p.GetNodeId())) && !volumes.Awaited(s, p.GetNodeId()) {
		p.Outcome, p.ToNodeId, p.Error = skepv1.RecoveryPlace_KEPT, p.GetNodeId(), ""
	}
	for _, slot := range p.GetSlots() { // its host has joined again, or a user has assigned another copy
		c := volumes.Find(s, slot.GetService(), slot.GetSlot()).GetCurrent()
		isElsewhere := c.GetNodeId() != p.GetNodeId() && s.Node(c.GetNodeId()) != nil && volumes.Has(c, p.GetName())
		if isElsewhere && !p.GetReadOnly() && volumes.HasDataOn(s, p.GetName(), c.GetNodeId()) {
			p.Outcome, p.ToNodeId, p.Error = skepv1.RecoveryPlace_KEPT, c.GetNodeId(), ""
		}
	}
}

// rehome replaces the lost node in the constraint of an imported service, and that of the slots that are pinned without
// volumes.
func rehome(tx *store.Tx, random io.Reader, r *skepv1.Recovery, service *api.Service, self string) error {
	s, spec := tx.Snapshot(), service.GetSpec()
	if len(recoveries.Awaited(s, r, spec, 0)) > 0 {
		return nil
	}
	if to := successor(s, r, service, adoptedspec.Node(spec), self); to != nil && importpin.Lost(s, spec) {
		if err := importpin.ReplaceLost(tx, service, to.GetId()); err != nil {
			return err
		}
	}
	for _, record := range volumes.Replicas(s, model.NameOf(service)) {
		c := record.GetCurrent()
		if c == nil || len(c.GetVolumes()) > 0 || record.GetHeld() != "" {
			continue
		}
		to := successor(s, r, service, c.GetNodeId(), self)
		if to == nil || !volumes.Eligible(tx.Snapshot(), record, to.GetId()) {
			continue
		}
		if _, err := volumes.Assign(tx, random, record, to); err != nil {
			return err
		}
		if err := hostdirs.Assign(tx, random, model.NameOf(service), to); err != nil {
			return err
		}
	}
	return nil
}

// lostHost returns the name of a node that the recovery has removed, or that a user has removed before it returned with
// its data.
func lostHost(s *store.Snapshot, r *skepv1.Recovery, nodeID string) (hostname string, isLost bool) {
	if i := slices.IndexFunc(r.GetLostNodes(), func(n *skepv1.LostNode) bool { return n.GetId() == nodeID }); i >= 0 {
		return r.GetLostNodes()[i].GetHostname(), true
	}
	for _, p := range r.GetPlaces() {
		if nodeID != "" && p.GetNodeId() == nodeID && s.Node(nodeID) == nil {
			if p.GetOutcome() == skepv1.RecoveryPlace_KEPT {
				return "", false
			}
			hostname, isLost = p.GetHostname(), true
		}
	}
	return hostname, isLost
}

// successor returns the node that replaces a lost one for a service: that which has its data, or else that of its
// stack. It is nil if the node is not lost, or the stack's data has no node yet.
func successor(s *store.Snapshot, r *skepv1.Recovery, service *api.Service, nodeID, self string) *api.Node {
	hostname, isLost := lostHost(s, r, nodeID)
	if !isLost {
		return nil
	}
	var ofStack *api.Node
	stack, isUndecided := stackname.FromLabel(service.GetSpec().GetAnnotations()), false
	for _, p := range r.GetPlaces() {
		switch to := s.Node(p.GetToNodeId()); {
		case p.GetNodeId() != nodeID && p.GetNodeId() != "":
		case to != nil && recoveries.Lists(p, model.NameOf(service), 0):
			return to
		case stack != "" && stackOf(s, p.GetSlots()[0]) == stack:
			ofStack, isUndecided = cmp.Or(ofStack, to), isUndecided || recoveries.IsPending(p) && HasFiles(p)
		}
	}
	if ofStack != nil || isUndecided {
		return ofStack
	}
	return cmp.Or(readyNodeNamed(s, hostname), s.Node(self))
}

// Skip gives up the restore of a volume or a directory, or of those places of a service that have no backup of their
// files. It returns these places.
func Skip(tx *store.Tx, random io.Reader, name string) (skipped []*skepv1.RecoveryPlace, _ error) {
	s := tx.Snapshot()
	r, service := recoveries.Get(s), serviceNamed(s, name)
	for _, p := range r.GetPlaces() {
		isOfService := service != nil && !HasFiles(p) && p.GetError() == "" && recoveries.Uses(r, p, service.GetSpec(), 0)
		// The name of a service stands for its namesake volume only once the restore of that has failed.
		isNamed := p.GetName() == strings.TrimRight(name, "/") && (service == nil || p.GetError() != "")
		if !recoveries.IsPending(p) || !isOfService && !isNamed {
			continue
		}
		if t := Running(s, p); t != nil {
			return nil, model.Errorf(model.Precondition, "the %s is in progress: wait for it, or run `skep volume cancel %s`",
				transfers.Title(t), volumes.SlotName(p.GetSlots()[0]))
		}
		if s.Node(p.GetNodeId()) != nil {
			return nil, model.Errorf(model.Precondition, "%s", awaitNode(p))
		}
		if err := giveUp(tx, random, p); err != nil {
			return nil, err
		}
		skipped = append(skipped, p)
	}
	if len(skipped) == 0 {
		return nil, model.Errorf(model.NotFound, "no recovery waits for a decision about %.200q: name a service that has data without a backup, "+
			"or a volume or a directory that has not been restored", name)
	}
	return skipped, recoveries.Put(tx, random, r)
}

func giveUp(tx *store.Tx, random io.Reader, p *skepv1.RecoveryPlace) error {
	p.Outcome = skepv1.RecoveryPlace_SKIPPED
	if !recoveries.IsDirectory(p) {
		return volumes.ForgetCopy(tx, random, p.GetName(), p.GetNodeId())
	}
	for _, slot := range p.GetSlots() {
		if err := forgetDirectories(tx, random, slot.GetService()); err != nil {
			return err
		}
	}
	return nil
}
