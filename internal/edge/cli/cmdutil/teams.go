package cmdutil

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// Teams returns the teams that the caller sees. A manager of an older version has none.
func (a *App) Teams(ctx context.Context) ([]*skepv1.Team, error) {
	answer, err := Call(ctx, a, With((*skepclient.Client).ListTeams, ""))
	if deploy.NotSupported(err) {
		return nil, nil
	}
	var list []*skepv1.Team
	for _, info := range answer.GetTeams() {
		list = append(list, info.GetTeam())
	}
	return list, err
}
