package storage

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestStandbyNeedsAManager(t *testing.T) {
	standbyScenario(t, "status notes data on the only manager", func(u *user) {
		for _, c := range []struct {
			managers []string
			want     bool
		}{{[]string{"n1"}, true}, {[]string{"n2"}, false}, {[]string{"n1", "n2", "n3"}, false}} {
			input := health.Input{State: u.state.View()}
			for _, name := range c.managers {
				input.Voters = append(input.Voters, &api.RaftMember{NodeId: u.host(name).node().GetId()})
			}
			isNoted := slices.ContainsFunc(health.Evaluate(input, time.Now()).GetNotes(), func(p *skepv1.Problem) bool {
				return p.GetCode() == problemcode.StandbyOneManager && slices.Equal(p.GetNames(), []string{"db"})
			})
			if isNoted != c.want {
				u.Errorf("with the managers %v, the note is shown: %t, want %t", c.managers, isNoted, c.want)
			}
		}
	})
}
