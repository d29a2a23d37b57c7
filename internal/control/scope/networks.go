package scope

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// MayAttach reports whether the user may attach the service with a name to a network.
func (v *Visibility) MayAttach(service string, n *api.Network) bool {
	name := model.NameOf(n)
	return v.Scope.Holds(name) || netspec.Shared(n) || v.owners.GrantsFor(v.Scope, service).Has(grants.Network, name)
}

// OwnsNetwork reports whether the user's services may take any DNS name in a network. That holds in the scope, and in a
// network that a stack has created under a granted name.
func (v *Visibility) OwnsNetwork(n *api.Network) bool {
	creator := creatorGrant(n)
	isGranted := slices.ContainsFunc(v.granted, func(g *skepv1.StackGrant) bool { return grants.Same(g, creator) })
	return v.Scope.Holds(model.NameOf(n)) || isGranted && !netspec.Shared(n)
}

// creatorGrant returns the grant of a network for the stack in its label.
func creatorGrant(n *api.Network) *skepv1.StackGrant {
	return grants.New(stackname.FromLabel(n.GetSpec().GetAnnotations()), grants.Network, model.NameOf(n))
}

// checkNetworkName rejects a name that is neither in the scope nor granted. A grant does not let the user create a network
// of another stack.
func (v *Visibility) checkNetworkName(n *api.Network) error {
	name := model.NameOf(n)
	isUnowned := v.owners.Stack(name) == ""
	if v.Scope.Holds(name) || isUnowned && v.granted.Has(grants.Network, name) {
		return nil
	}
	refusal := v.OutsideError("network", name)
	if g, err := grants.Read(creatorGrant(n)); err == nil && isUnowned && v.HoldsServicesOf(g.GetStack()) {
		return model.Errorf(model.Denied, "%v. To keep the name, have an admin run `%s`", refusal, grants.Command(g))
	}
	return refusal
}

// refuseNetworkChange returns the error for a change to a network that is visible but outside the scope.
func (v *Visibility) refuseNetworkChange(n *api.Network) error {
	why := "by a grant"
	if netspec.Shared(n) {
		why = "as all stacks may"
	}
	return model.Errorf(model.Denied, "network %s: user %s may use it, %s, but not change it: ask an admin", model.NameOf(n), v.User, why)
}
