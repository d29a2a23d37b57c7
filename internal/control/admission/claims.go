package admission

import (
	"context"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/claims"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// The shortest prefixes that a scoped user may request. Larger subnets would use up the swarm's address pool.
const minPrefix4, minPrefix6 = 16, 48

// checkClaims rejects a write by which a service or a network takes a shared resource that is not its to take. It
// judges the resulting object, however it came about, and only the claims that it adds.
func checkClaims(ctx context.Context, tx *store.Tx) error {
	s, who := tx.Snapshot().Whole(), wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role == users.Admin && (who != nil || len(users.Stacks(s)) == 0) {
		return err
	}
	c := claimant{Visibility: scope.New(s, who.GetUser(), access.Scope), s: s, table: claims.Of(s)}
	for _, e := range tx.Events() {
		for _, claim := range c.table.Added(tx.Base(), e.Old, e.New) {
			var err error
			switch {
			case !access.Scope.Whole():
				err = c.check(claim)
			case who != nil: // an operator of the whole swarm
				err = c.checkPort(claim)
			case teams.Of(s).Tenant(model.NameOf(e.New)) != "": // the leader, which scales services
				err = c.checkAddresses(claim)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// claimant is the user who makes a write.
type claimant struct {
	*scope.Visibility

	s     *store.Snapshot
	table *claims.Table
}

// holder names the object of a claim.
func holder(claim claims.Claim) string {
	return model.TableOf(claim.Holder).String() + " " + model.NameOf(claim.Holder)
}

// check judges one claim of a scoped user.
func (c claimant) check(claim claims.Claim) error {
	name, network := model.NameOf(claim.Holder), model.NameOf(claim.Network)
	switch claim.Kind {
	case claims.Port:
		return c.checkPort(claim)
	case claims.Addresses:
		return c.checkAddresses(claim)
	case claims.FixedAddress:
		return c.deny(claim, "choose the address "+claim.Name+" in the shared network "+network, "leave it out")
	case claims.Ingress:
		return c.deny(claim, "create the ingress network, which all stacks use", "ask an admin")
	case claims.Subnet:
		if p := claim.Prefix; p.Bits() < minPrefix4 || p.Addr().Is6() && p.Bits() < minPrefix6 {
			return c.deny(claim, "take a subnet as large as "+claim.Name, "choose at most a /16 or, for IPv6, a /48, or leave it out")
		}
	case claims.DNSName:
		// The stable host name belongs to no stack, so package netmap does not advertise it in the networks of others.
		stable := claim.Name == model.StableHostname(name)
		if !stable && !c.OwnsNetwork(claim.Network) && !c.HoldsName(claim.Name, name, users.Stacks(c.s)) {
			return c.OutsideError(holder(claim)+": hostname", claim.Name+" on network "+network)
		}
	case claims.Image:
		// checkImages decides for a private registry, which says who may read an image.
		if stackname.ImageOwner(claim.Name, users.Stacks(c.s)) != "" && !c.Scope.HoldsImage(claim.Name) &&
			len(logins.Stacks(c.s, claim.Name)) == 0 {
			return c.deny(claim, "use image "+claim.Name+" without a digest, because it has the name of a stack that is not in the user's scope",
				"use an image of your own, or one that its registry resolves")
		}
	case claims.Volume:
		return c.checkVolume(claim)
	}
	return nil
}

// mayMount reports whether the volume of a claim is in the user's scope, or granted.
func (c claimant) mayMount(claim claims.Claim) bool {
	service := model.NameOf(claim.Holder)
	return c.HoldsName(claim.Name, service, users.Stacks(c.s)) ||
		claim.IsNodeVolume() && teams.Of(c.s).GrantsFor(c.Scope, service).Has(grants.Volume, claim.Name)
}

func (c claimant) checkVolume(claim claims.Claim) error {
	if c.mayMount(claim) {
		return nil
	}
	refusal := c.OutsideError(holder(claim)+": volume", claim.Name)
	service, _ := claim.Holder.(*api.Service)
	if missing := grantFor(c.s, c.Scope, service.GetSpec(), grants.Volume, claim.Name); claim.IsNodeVolume() && len(missing) > 0 {
		return model.Errorf(model.Denied, "%v. To keep the name, have an admin run %s", refusal, missing.Commands())
	}
	return refusal
}

func (c claimant) deny(claim claims.Claim, what, advice string) error {
	return model.Errorf(model.Denied, "%s: user %s may not %s: %s", holder(claim), c.User, what, advice)
}

// checkPort rejects a port that a daemon has, or an object outside the user's scope.
func (c claimant) checkPort(claim claims.Claim) error {
	for _, rival := range c.table.Rivals(claim) {
		number, _, _ := strings.Cut(claim.Name, "/")
		if rival.Holder == nil {
			return model.Invalidf("%s: port %s is that of a node's web UI or metrics: publish another port", holder(claim), claim.Name)
		}
		if !c.Scope.Holds(model.NameOf(rival.Holder)) {
			advice := "choose another port"
			if rival.Stopping {
				advice = "wait until its task has stopped, or " + advice
			}
			if claim.HostMode && rival.HostMode {
				advice += "; in host mode, the same port can be used on other nodes"
			}
			return model.Invalidf("%s: port '%s' is already in use by a %s of another stack: %s",
				holder(claim), number, model.TableOf(rival.Holder), advice)
		}
	}
	return nil
}

// checkAddresses rejects more addresses than a shared network has left.
func (c claimant) checkAddresses(claim claims.Claim) error {
	missing := c.table.Shortage(claim)
	if missing == 0 {
		return nil
	}
	return model.Errorf(model.Denied, "%s: the shared network %s has too few addresses for it, by %d. A service needs one for itself, "+
		"one for each task, and one for each task that an update replaces at a time; so do HTTPS routers and tasks that have not stopped: "+
		"request fewer, remove a service from the network, or ask an admin to free addresses or to use a larger subnet",
		holder(claim), claim.Name, missing)
}
