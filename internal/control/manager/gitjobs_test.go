package manager

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestGitJobFollowsTheNodesOfItsTeam(t *testing.T) {
	run(t, 3, func(s *swarm) {
		installGit := func(node int) {
			s.editNode(nodeID(node), func(n *api.Node) {
				n.Description.Engine = &api.EngineDescription{
					Labels: map[string]string{model.GitLabel: "1.1.0", apigrant.NodeLabel: "1", feature.LevelLabel: "23"},
				}
			})
		}
		allow := func(constraint string) {
			team := &skepv1.Team{Name: "retail", Stacks: []string{"shop"}, Nodes: []string{constraint}}
			s.update(func(tx *store.Tx) error {
				return store.PolicyRecord().Put(tx, rand.Reader, &skepv1.SwarmPolicy{Teams: []*skepv1.Team{team}})
			})
		}
		want := func(when string, node int, hasNote bool) {
			s.Helper()
			time.Sleep(time.Minute)
			got, notes := s.running(), health.Evaluate(health.Input{State: s.state.View()}, time.Now()).GetNotes()
			isNoted := slices.ContainsFunc(notes, func(p *skepv1.Problem) bool {
				return p.GetCode() == problemcode.GitJobMisplaced && strings.Contains(p.GetText(), "on node host01, which team retail")
			})
			if !slices.Equal(got, []string{model.GitImage + "@" + nodeID(node)}) || isNoted != hasNote {
				s.Fatalf("%s: the job is %v, with the notes %v\n%s", when, got, notes, s.dump())
			}
		}
		installGit(0)
		installGit(1)
		allow("node.labels.n==1")
		s.create(&api.Service{Id: "svc", SpecVersion: new(api.Version), Spec: gitsource.JobSpec("shop")})
		s.update(func(tx *store.Tx) error {
			r := &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, ServiceId: "svc"}
			return gitsource.Records().Put(tx, rand.Reader, "shop", r)
		})
		want("at first", 1, false)

		allow("node.labels.n==2")
		want("while the team's node lacks the program", 1, true)
		s.edit(func(spec *api.ServiceSpec) { spec.Task.ForceUpdate++ })
		want("after a restart", 1, true)
		installGit(2)
		want("once it has the program", 2, false)

		s.stop()
		s.stop = nil
		allow("node.labels.n==0") // as under a leader of version 1.1.0
		s.lead()
		want("under a new leader", 0, false)
		allow("node.labels.n==1")
		want("after a change of the team", 1, false)
	})
}
