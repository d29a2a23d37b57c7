package teamadmin

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// ChangeGrants grants host names to a team or a stack, or revokes them.
func (o *Server) ChangeGrants(ctx context.Context, req *skepv1.ChangeGrantsRequest) (*skepv1.PolicyPlan, error) {
	result, err := o.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(_ *store.Snapshot, p *skepv1.SwarmPolicy) error {
			if len(req.GetHosts()) == 0 {
				return model.Invalidf("no host name given")
			}
			for _, text := range req.GetHosts() {
				if err := changeGrant(p, req, text); err != nil {
					return err
				}
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	return planOf(result), nil
}

func changeGrant(p *skepv1.SwarmPolicy, req *skepv1.ChangeGrantsRequest, text string) error {
	host, err := routes.ParseGrant(text)
	if err != nil {
		return model.Invalidf("%v", err)
	}
	i := slices.IndexFunc(p.GetHosts(), func(g *skepv1.HostGrant) bool { return g.GetHost() == host })
	switch {
	case i < 0 && req.GetRevoke():
		return model.Errorf(model.NotFound, "there is no grant for %s: `skep https ls` lists the grants", host)
	case i < 0:
		p.Hosts = append(p.Hosts, &skepv1.HostGrant{Host: host, Team: req.GetTeam(), Stack: req.GetStack(), NewPerWeek: req.GetNewPerWeek()})
	case req.GetRevoke():
		p.Hosts = slices.Delete(p.GetHosts(), i, i+1)
	case !policyedit.SameScope(p.GetHosts()[i], req):
		return model.Errorf(model.Exists, "host %s is granted to %s: run `skep https revoke '%[1]s'` first, or move it in a policy file",
			host, teams.Describe(p.GetHosts()[i].GetTeam(), p.GetHosts()[i].GetStack()))
	case req.GetNewPerWeek() > 0:
		p.Hosts[i].NewPerWeek = req.GetNewPerWeek()
	}
	return nil
}
