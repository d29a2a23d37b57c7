package insight_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/claims"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func summarize(ctx context.Context, s *store.Snapshot, stack string) (*skepv1.SummarizeServicesResponse, error) {
	return insight.New(replica.NewMemory(s), fixture.Members{}).SummarizeServices(ctx, &skepv1.SummarizeServicesRequest{Stack: stack})
}

// ofFirstTeam returns what the members of team0 see.
func ofFirstTeam(s *store.Snapshot) *store.Snapshot {
	return s.For(&scope.Visibility{Scope: users.ScopeIn(s, s.Policy().GetTeams()[0].GetStacks())})
}

// The rows of a stack show the problems that other stacks cause.
func TestSummarizeServices(t *testing.T) {
	g := grower{TB: t, tx: store.Begin(grown(t, 2), 2, time.Now().Add(-time.Minute))}
	g.must(g.tx.Create(fixture.Service("new", "s1_new", fixture.WithPorts(fixture.Port(api.PortConfig_INGRESS, 8080, 80)), func(s *api.ServiceSpec) {
		s.Annotations.Labels = map[string]string{stackname.Label: "s1", routes.Label: "s2-web.team0.test"}
		s.Task.Networks, s.GetTask().GetContainer().Image = []*api.NetworkAttachmentConfig{{Target: "front"}}, "new:1"
	})))
	g.addTask(g.tx.Snapshot().Service("new"), g.tx.Snapshot().Network("front"), "n1")
	db := model.Clone(g.tx.Snapshot().Named(model.Services, "s0_db").(*api.Service))
	db.Id, db.Spec.Annotations = "twin", &api.Annotations{Name: "s1_twin", Labels: map[string]string{stackname.Label: "s1"}}
	g.must(g.tx.Create(db))
	g.addTask(db, g.tx.Snapshot().Network("front"), "n0")
	s := g.tx.Commit(2)
	rows := func(s *store.Snapshot, stack string) (list []string) {
		resp, err := summarize(t.Context(), s, stack)
		g.must(err)
		for _, v := range resp.GetServices() {
			list = append(list, fmt.Sprintf("%s %s %d/%d %s %s", v.GetName(), v.GetHealth(), v.GetRunning(), v.GetDesired(), v.GetImage(), v.GetPorts()))
		}
		return list
	}
	want := []string{
		"s1_api healthy 1/1 app:1 [https://s1-api.team0.test]",
		"s1_db healthy 1/1 app:1 []",
		"s1_new degraded 1/1 new:1 [*:8080->80/tcp https://s2-web.team0.test]",
		"s1_report idle 0/0 app:1 []",
		"s1_twin degraded 1/1 app:1 []",
		"s1_web healthy 1/1 app:1 [https://s1-web.team0.test]",
		"s1_worker healthy 1/1 app:1 []",
	}
	for _, got := range [][]string{rows(s, "s1"), rows(ofFirstTeam(s), "")[5:12], rows(s, "")[55:62]} {
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
	}
	if got := rows(ofFirstTeam(s), "s10"); got != nil {
		t.Errorf("the stack of another team: %q", got)
	}
}

// visits is a scope that hides nothing, and counts the records that are read.
type visits int

func (v *visits) Sees(model.Object) bool { *v++; return true }

func (*visits) Refuse(_, _ model.Object) error { return nil }

// Allocations also show the reads that ignore the scope.
func TestCostOfStackDoesNotDependOnOthers(t *testing.T) {
	ctx, small, large := t.Context(), grown(t, 1), grown(t, 20)
	label := map[string]string{stackname.Label: "s1"}
	control := func(s *store.Snapshot) *ops.Ops { return ops.New(ops.Config{State: replica.NewMemory(s)}) }
	tasks := func(s *store.Snapshot, f *api.ListTasksRequest_Filters) int {
		resp, _ := control(s).ListTasks(ctx, &api.ListTasksRequest{Filters: f})
		return len(resp.GetTasks())
	}
	for name, succeeds := range map[string]func(*store.Snapshot) bool{
		"summaries": func(s *store.Snapshot) bool {
			resp, _ := summarize(ctx, s, "s1")
			return len(resp.GetServices()) == 5
		},
		"services": func(s *store.Snapshot) bool {
			resp, _ := control(s).ListServices(ctx, &api.ListServicesRequest{Filters: &api.ListServicesRequest_Filters{Labels: label}})
			return len(resp.GetServices()) == 5
		},
		"a service with the name of the stack": func(s *store.Snapshot) bool {
			resp, err := control(s).ListServices(ctx, &api.ListServicesRequest{Filters: &api.ListServicesRequest_Filters{Names: []string{"s1"}}})
			return err == nil && len(resp.GetServices()) == 0
		},
		"tasks by label": func(s *store.Snapshot) bool { return tasks(s, &api.ListTasksRequest_Filters{Labels: label}) == 4 },
		"tasks by service": func(s *store.Snapshot) bool {
			ids := []string{s.IDByName(model.Services, "s1_web"), s.IDByName(model.Services, "s1_db")}
			return tasks(s, &api.ListTasksRequest_Filters{ServiceIds: ids}) == 2
		},
		"an address for a release": func(s *store.Snapshot) bool {
			table := claims.Of(s)
			table.Take(s.Network("front"), "s1_web")
			return table.MayTake(s.Network("front"), "s1_web")
		},
	} {
		cost := func(s *store.Snapshot) (read visits, allocations float64) {
			if !succeeds(s.For(&read)) {
				t.Errorf("%s: wrong result", name)
			}
			return read, testing.AllocsPerRun(10, func() { succeeds(s) })
		}
		few, least := cost(small)
		if many, most := cost(large); many != few || most > least+least/10 {
			t.Errorf("%s: %d records and %v allocations among 1,000 services, %d and %v among 50", name, many, most, few, least)
		}
	}
}

// Each further decoding of the records of volumes, routes or rollouts shows as allocations.
func TestAllocationsPerService(t *testing.T) {
	const services = 1000
	s := grown(t, services/50)
	for name, c := range map[string]struct {
		read func()
		most float64
	}{
		"status": {func() { insight.Overview(t.Context(), s, fixture.Members{}, nil) }, 54},
		"ls":     {func() { summarize(t.Context(), s, "") }, 41},
	} {
		if got := testing.AllocsPerRun(1, c.read) / services; got > c.most {
			t.Errorf("%s: %.1f allocations for each service, want at most %v", name, got, c.most)
		}
	}
}

// BenchmarkLists measures the responses among 10,000 services, with their encoding.
func BenchmarkLists(b *testing.B) {
	s := grown(b, 200)
	for name, list := range map[string]func() (proto.Message, error){
		"status": func() (proto.Message, error) { return insight.Overview(b.Context(), s, fixture.Members{}, nil), nil },
		"team-status": func() (proto.Message, error) {
			return insight.Overview(b.Context(), ofFirstTeam(s), fixture.Members{}, nil), nil
		},
		"ls":       func() (proto.Message, error) { return summarize(b.Context(), s, "") },
		"ls-stack": func() (proto.Message, error) { return summarize(b.Context(), s, "s1") },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				resp, err := list()
				if err != nil {
					b.Fatal(err)
				}
				proto.Marshal(resp)
			}
		})
	}
}
