package policies

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

// ChangeStackGrants adds grants or revokes them.
func (c *Consents) ChangeStackGrants(ctx context.Context, req *skepv1.ChangeStackGrantsRequest) (*skepv1.ListConsentsResponse, error) {
	result, err := c.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(_ *store.Snapshot, p *skepv1.SwarmPolicy) error {
			if len(req.GetGrants()) == 0 {
				return model.Invalidf("no grant given")
			}
			for _, g := range req.GetGrants() {
				if err := changeGrant(p, grants.Normal(g), req.GetRevoke()); err != nil {
					return err
				}
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	return consentList(result.After), nil
}

func changeGrant(p *skepv1.SwarmPolicy, g *skepv1.StackGrant, revoke bool) error {
	others := grants.List(p.GetGrants()).Where(func(has *skepv1.StackGrant) bool { return !grants.Same(has, g) })
	if revoke && len(others) == len(p.GetGrants()) {
		return model.Errorf(model.NotFound, "stack %s has no grant for %s: `skep allow ls` lists the grants", g.GetStack(), grants.Describe(g))
	}
	p.Grants = others
	if !revoke {
		p.Grants = append(p.Grants, g)
	}
	return nil
}

// grantList returns all grants, with the services in the snapshot's scope that use what they name. Those of other
// stacks show an admin whose data a grant exposes.
func grantList(s *store.Snapshot) (list []*skepv1.StackGrantInfo) {
	for _, g := range s.Policy().GetGrants() {
		info := &skepv1.StackGrantInfo{Grant: g}
		for spec := range swarmpolicy.SpecsInUse(s) {
			if usesGrant(s, spec, g) {
				info.Services = append(info.Services, spec.GetAnnotations().GetName())
			}
		}
		info.Services = slices.Compact(slices.Sorted(slices.Values(info.GetServices())))
		list = append(list, info)
	}
	return list
}

func usesGrant(s *store.Snapshot, spec *api.ServiceSpec, g *skepv1.StackGrant) bool {
	c := spec.GetTask().GetContainer()
	switch g.GetKind() {
	case grants.Mount:
		return slices.ContainsFunc(c.GetMounts(), func(m *api.Mount) bool {
			return m.GetType() == api.Mount_BIND && hostpath.Within(g.GetName(), m.GetSource())
		})
	case grants.Volume:
		return slices.ContainsFunc(c.GetMounts(), func(m *api.Mount) bool {
			return m.GetType() == api.Mount_VOLUME && m.GetSource() == g.GetName()
		})
	case grants.Backups:
		isOwn := teams.Of(s).Grants(g.GetStack(), spec.GetAnnotations().GetName())
		return isOwn && stackname.Same(stackcopies.OfService(s, spec).GetSource(), g.GetName())
	case grants.Network:
		id := s.IDByName(model.Networks, g.GetName())
		return slices.ContainsFunc(model.NetworksOf(spec), func(a *api.NetworkAttachmentConfig) bool { return a.GetTarget() == id })
	default:
		isOwn := teams.Of(s).Grants(g.GetStack(), spec.GetAnnotations().GetName())
		return isOwn && slices.ContainsFunc(c.GetCapabilityAdd(), admissionrules.IsDefaultCapability)
	}
}
