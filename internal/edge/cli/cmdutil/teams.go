package cmdutil

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
)

// Teams returns the teams that the caller sees.
func (a *App) Teams(ctx context.Context) ([]*skepv1.Team, error) {
	answer, err := Call(ctx, a, With((*skepclient.Client).ListTeams, ""))
	var list []*skepv1.Team
	for _, info := range answer.GetTeams() {
		list = append(list, info.GetTeam())
	}
	return list, err
}
