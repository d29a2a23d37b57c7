package swarmpolicy

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// A network is closed by its label. The rules here set that label on the networks that they select, now and when those
// are created. Its owner or `skep net policy close` can also set it without a rule.

// Closable reports whether a network can be closed: whether services have it in common by choice.
func Closable(n *api.Network) bool { return !model.Ingress(n) && !netspec.MarkedPredefined(n) }

// ClosedBy returns the rule for a network, a team or a stack that keeps the network with a name closed, or nil.
func ClosedBy(owners teams.Owners, network string) *skepv1.ClosedNetworks {
	return closedBy(owners, network, false)
}

func closedBy(owners teams.Owners, network string, warn bool) *skepv1.ClosedNetworks {
	for _, c := range owners.Policy().GetClosedNetworks() {
		namesNetwork := c.GetNetwork() == "" || fold(c.GetNetwork()) == fold(network)
		if c.GetWarn() == warn && namesNetwork && owners.Restricts(c.GetTeam(), c.GetStack(), network) {
			return c
		}
	}
	return nil
}

// SetClosed sets or clears a network's closed label, if that changes it.
func SetClosed(tx *store.Tx, n *api.Network, closed bool) error {
	if netspec.Closed(n) == closed {
		return nil
	}
	n = model.Clone(n)
	if closed {
		if n.GetSpec().GetAnnotations().GetLabels() == nil {
			n.Spec.Annotations.Labels = map[string]string{}
		}
		n.Spec.Annotations.Labels[netspec.ClosedLabel] = "true"
	} else {
		delete(n.GetSpec().GetAnnotations().GetLabels(), netspec.ClosedLabel)
	}
	return tx.Update(n)
}

// closeNetworks closes the networks that a rule newly selects. It opens none: a network may have been closed by its
// owner too, who relies on that.
func closeNetworks(tx *store.Tx, before teams.Owners) error {
	after := teams.Of(tx.Snapshot())
	for _, n := range slices.Collect(tx.Snapshot().Networks()) {
		if name := model.NameOf(n); Closable(n) && ClosedBy(after, name) != nil && ClosedBy(before, name) == nil {
			if err := SetClosed(tx, n, true); err != nil {
				return err
			}
		}
	}
	return nil
}

// ClosedWithoutRule returns the names of the closed networks that no rule for a network, a team or a stack selects.
func ClosedWithoutRule(s *store.Snapshot) []string {
	owners := teams.Of(s)
	var names []string
	for n := range s.Networks() {
		if netspec.Closed(n) && ClosedBy(owners, model.NameOf(n)) == nil {
			names = append(names, model.NameOf(n))
		}
	}
	slices.Sort(names)
	return names
}
