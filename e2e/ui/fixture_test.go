package ui

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	revisions "github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/ui"
)

// pages serves the web UI for a state that the test constructs.
type pages struct {
	*replica.Memory

	now time.Time // of the next changes
	url string
	// needs is the role that the user lacks to make changes.
	needs string
	// lines is how many lines its one log has.
	lines int
	// texts are its first lines.
	texts []string
	// away makes the manager refuse requests.
	away   atomic.Bool
	server *httptest.Server
	// router also serves the API, to which tests add routes.
	router *httpapi.Router
}

// noMembers is a swarm that reports no connections between managers.
type noMembers struct{}

func (noMembers) Members() []*api.RaftMember { return nil }
func (noMembers) Voters() []*api.RaftMember  { return nil }

func newPages(t *testing.T) *pages {
	t.Helper()
	p := &pages{Memory: replica.NewMemory(store.Empty()), now: time.Now()}
	p.Clock = func() time.Time { return p.now }
	if _, err := p.Update(t.Context(), func(tx *store.Tx) error { return tx.RaiseLevel(rand.Reader, feature.LevelNewest, "") }); err != nil {
		t.Fatal(err)
	}
	router := httpapi.NewRouter(httpapi.Config{Log: slog.New(slog.DiscardHandler)})
	router.Add(ui.New(ui.Config{
		API: router, Summary: func(string) string { return "" },
		Follow: func() (*replica.Cursor, error) {
			if p.away.Load() {
				return nil, model.Errorf(model.Unavailable, "this manager is locked")
			}
			return p.Follow(), nil
		},
		Leader:  func() string { return "m1" },
		Explain: explainStored, Version: "1",
		Seen: scope.View, Needs: func(context.Context, string) string { return p.needs },
		Load: func(context.Context, *store.Snapshot, load.Query) (*skepv1.LoadResponse, error) {
			return new(skepv1.LoadResponse), nil
		},
		History: func(context.Context, *store.Snapshot, load.HistoryQuery) (*skepv1.UsageHistory, error) {
			return new(skepv1.UsageHistory), nil
		},
		Lines: p.log, LoadCompose: rejectWithFileNames,
		Overview: func(ctx context.Context, s *store.Snapshot) *skepv1.OverviewResponse {
			return insight.Overview(ctx, s, noMembers{}, nil)
		},
	}).Routes()...)
	server := httptest.NewServer(router)
	t.Cleanup(server.Close)
	t.Cleanup(server.CloseClientConnections)
	p.router, p.server, p.url = router, server, server.URL+"/skep/v1/ui/"
	return p
}

// log responds as a manager does, with the lines of a task that writes them all at once.
func (p *pages) log(w http.ResponseWriter, r *http.Request) error {
	out := json.NewEncoder(w)
	for i := range p.lines {
		line := map[string]any{
			"time": p.now.Add(time.Duration(i-p.lines) * time.Second).Format(time.RFC3339Nano), "service": "shop_web", "task": fmt.Sprint("shop_web.", i%2+1),
			"taskId": "id-shop_web-1",
			"node":   "m1", "stream": []string{"stdout", "stderr"}[i%2], "place": strconv.Itoa(i),
			"line": fmt.Sprintf("line %d says that GET /cart/%d took %d ms and was answered with 200 OK", i, i*7, i%90),
		}
		if i < len(p.texts) {
			line["line"] = p.texts[i]
		}
		if err := out.Encode(line); err != nil {
			return err
		}
	}
	if err := out.Encode(map[string]any{"Live": true}); err != nil {
		return err
	}
	if r.URL.Query().Has("follow") {
		_ = http.NewResponseController(w).Flush() // the page may be gone
		<-r.Context().Done()
	}
	return nil
}

// change updates the state at p.now.
func (p *pages) change(t *testing.T, who string, fn func(tx *store.Tx) error) {
	t.Helper()
	_, err := p.Update(t.Context(), func(tx *store.Tx) error {
		if err := fn(tx); err != nil {
			return err
		}
		return revisions.Record(tx, revisions.Author{Who: who})
	})
	if err != nil {
		t.Fatal(err)
	}
}

func (p *pages) node(t *testing.T, id string, role api.NodeRole) {
	t.Helper()
	p.change(t, "", func(tx *store.Tx) error {
		return tx.Create(&api.Node{
			Id: id, Role: role, Spec: &api.NodeSpec{}, Status: &api.NodeStatus{State: api.NodeStatus_READY, Addr: "192.0.2.7"},
			Description: &api.NodeDescription{Hostname: id, Resources: &api.Resources{NanoCpus: 8e9, MemoryBytes: 16 << 30}},
		})
	})
}

func serviceOf(name, image string, replicas uint64) *api.Service {
	return &api.Service{Id: "id-" + name, Spec: &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: image}}},
	}}
}

// taskOf returns a task of a service. It ran on a node since at.
func taskOf(s *api.Service, slot uint64, node string, state api.TaskState, at time.Time) *api.Task {
	return &api.Task{
		Id: fmt.Sprintf("%s-%d", s.GetId(), slot), ServiceId: s.GetId(), ServiceAnnotations: s.GetSpec().GetAnnotations(),
		Slot: slot, NodeId: node,
		Spec: s.GetSpec().GetTask(), DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: state, Timestamp: timestamppb.New(at)},
	}
}

// shop is a small swarm with several problems.
func shop(t *testing.T) *pages {
	t.Helper()
	p := newPages(t)
	begin := p.now
	p.now = begin.Add(-26 * time.Hour)
	nodes := []string{"m1", "m2", "m3", "w1", "w2", "w3", "w4", "w5"}
	for _, n := range nodes {
		role := api.NodeRole_WORKER
		if n[0] == 'm' {
			role = api.NodeRole_MANAGER
		}
		p.node(t, n, role)
	}
	next := 0
	for _, one := range []struct {
		name, image string
		replicas    uint64
	}{
		{"shop_web", "shop/web:1.4", 12},
		{"shop_api", "shop/api:2.1", 9},
		{"shop_cache", "redis:7", 3},
		{"shop_db", "postgres:16", 1},
		{"shop_mail", "shop/mail:1.0", 2},
		{"blog_web", "ghost:5", 2},
		{"blog_db", "mysql:8", 1},
		{"monitor_prometheus", "prom/prometheus:v2.55", 1},
		{"monitor_grafana", "grafana/grafana:11", 1},
		{"monitor_agent", "prom/node-exporter:v1.8", 8},
		{"ingress_traefik", "traefik:v3", 3},
		{"backup_restic", "restic/restic:0.17", 1},
		{"ci_runner", "gitlab/runner:17", 4},
	} {
		s := serviceOf(one.name, one.image, one.replicas)
		p.change(t, "user alice", func(tx *store.Tx) error {
			if err := tx.Create(s); err != nil {
				return err
			}
			for slot := range one.replicas {
				next++
				if err := tx.Create(taskOf(s, slot+1, nodes[next*5%len(nodes)], api.TaskState_RUNNING, p.now)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	p.now = begin.Add(-4*time.Minute - 20*time.Second)
	p.change(t, "user ci", func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service("id-shop_db"))
		s.Spec.Task.Resources = &api.ResourceRequirements{Reservations: &api.Resources{MemoryBytes: 32 << 30}}
		return tx.Update(s)
	})
	p.now = begin.Add(-4 * time.Minute)
	p.change(t, "", func(tx *store.Tx) error {
		k := model.Clone(tx.Snapshot().Task("id-shop_db-1"))
		s := tx.Snapshot().Service("id-shop_db")
		k.Spec, k.SpecVersion = s.GetSpec().GetTask(), s.GetSpecVersion()
		k.NodeId, k.Status = "", &api.TaskStatus{
			State: api.TaskState_PENDING, Timestamp: timestamppb.New(p.now), Err: "no suitable node (insufficient resources on 8 nodes)",
		}
		return errors.Join(tx.Remove(model.Tasks, k.GetId()), tx.Create(k))
	})
	p.now = begin.Add(-20 * time.Second)
	p.change(t, "user alice", func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service("id-shop_web"))
		s.Spec.Task.GetContainer().Image = "shop/web:1.5"
		s.UpdateStatus = &api.UpdateStatus{State: api.UpdateStatus_UPDATING, Message: "update in progress"}
		return tx.Update(s)
	})
	p.change(t, "", func(tx *store.Tx) error {
		for _, slot := range []int{3, 4} {
			k := model.Clone(tx.Snapshot().Task(fmt.Sprintf("id-shop_web-%d", slot)))
			k.Status = &api.TaskStatus{State: api.TaskState_STARTING, Timestamp: timestamppb.New(p.now)}
			if err := tx.Update(k); err != nil {
				return err
			}
		}
		return nil
	})
	p.now = begin
	return p
}

// explainStored explains a service without the observations of a leader.
func explainStored(s *store.Snapshot, target string) (*skepv1.ExplainResponse, error) {
	return insight.Explain(s, target, nil)
}
