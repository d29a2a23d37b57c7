package swarmpolicy

import (
	"fmt"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
)

func describeGrant(g *skepv1.HostGrant) Entry {
	limit := ""
	if g.GetNewPerWeek() > 0 {
		limit = fmt.Sprintf("%d new names a week", g.GetNewPerWeek())
	}
	owner := teams.Describe(g.GetTeam(), g.GetStack())
	return Entry{Name: g.GetHost(), Team: g.GetTeam(), Stack: g.GetStack(), Settings: settings(owner, limit)}
}

func readGrant(g *skepv1.HostGrant) (*skepv1.HostGrant, error) {
	host, err := routes.ParseGrant(g.GetHost())
	switch {
	case err != nil:
		return nil, model.Invalidf("%v", err)
	case g.GetTeam()+g.GetStack() == "":
		return nil, model.Invalidf("host %s has no owner: name a team or a stack", host)
	}
	g.Host, g.Stack = host, stackname.Key(g.GetStack())
	return g, readScope("host "+host, &g.Team, g.GetStack())
}
