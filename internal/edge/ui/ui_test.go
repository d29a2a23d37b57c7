package ui_test

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/ui"
)

// alone is a swarm of one manager.
type alone struct{}

func (alone) Members() []*api.RaftMember { return nil }
func (alone) Voters() []*api.RaftMember  { return nil }

// bench serves the pages of a state.
type bench struct {
	*replica.Memory
	*httptest.Server

	leader string
	// router also serves the API, to which tests add routes. needs is what the user lacks to call it.
	router *httpapi.Router
	needs  string
}

func newBench(t testing.TB, objects ...model.Object) *bench {
	t.Helper()
	b := newHandler(t, objects...)
	b.Start()
	return b
}

// newHandler returns a bench of which only the handler is there yet.
func newHandler(t testing.TB, objects ...model.Object) *bench {
	t.Helper()
	b := &bench{Memory: replica.NewMemory(store.Empty()), leader: "n1"}
	b.change(t, func(tx *store.Tx) error {
		for _, o := range objects {
			if err := tx.Create(o); err != nil {
				return err
			}
		}
		return nil
	})
	router := httpapi.NewRouter(httpapi.Config{Log: slog.New(slog.DiscardHandler)})
	b.router = router
	router.Add(ui.New(ui.Config{
		API: router, Summary: func(string) string { return "" },
		Follow: func() (*replica.Cursor, error) { return b.Follow(), nil }, Leader: func() string { return b.leader },
		Explain: explainStored, Version: "1",
		Lost: func() (time.Time, []string) { return time.Date(2026, 12, 24, 3, 12, 0, 0, time.UTC), []string{"n1"} },
		Seen: scope.View, Load: busy, History: incident, Needs: func(context.Context, string) string { return b.needs },
		Overview: func(ctx context.Context, s *store.Snapshot) *skepv1.OverviewResponse {
			return insight.Overview(ctx, s, alone{}, nil)
		},
	}).Routes()...)
	b.Server = httptest.NewUnstartedServer(router)
	t.Cleanup(b.Close)
	return b
}

func (b *bench) change(t testing.TB, fn func(*store.Tx) error) {
	t.Helper()
	if _, err := b.Update(t.Context(), fn); err != nil {
		t.Fatal(err)
	}
}

func (b *bench) page(t testing.TB, path string) string {
	t.Helper()
	resp, err := http.Get(b.URL + "/skep/v1/ui/" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("page %s: %d %s %v", path, resp.StatusCode, body, err)
	}
	return string(body)
}

func node(id string) *api.Node {
	return &api.Node{
		Id: id, Role: api.NodeRole_MANAGER, Spec: &api.NodeSpec{}, Description: &api.NodeDescription{Hostname: "host-" + id},
		Status: &api.NodeStatus{State: api.NodeStatus_READY},
	}
}

func service(name string, replicas uint64) *api.Service {
	return &api.Service{Id: "id-" + name, Spec: &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "app:1"}}},
	}}
}

func task(id string, s *api.Service, slot uint64, state api.TaskState) *api.Task {
	return &api.Task{
		Id: id, ServiceId: s.GetId(), ServiceAnnotations: s.GetSpec().GetAnnotations(), Slot: slot, NodeId: "n1", Spec: s.GetSpec().GetTask(),
		DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: state},
	}
}

// TestNames checks that the names, labels and content of users stay text on every page.
func TestNames(t *testing.T) {
	const evil = `"><img src=x onerror=alert(1)>`
	s := service(evil, 1)
	s.Spec.Annotations.Labels = map[string]string{stackname.Label: evil, evil: evil}
	c := s.GetSpec().GetTask().GetContainer()
	c.Image, c.Args, c.Env = evil, []string{evil}, []string{evil + "=x"}
	broken := task("t1", s, 1, api.TaskState_FAILED)
	broken.Status.Err = evil + " `" + evil + "`\n" + evil
	n := node("n1")
	n.Description.Hostname, n.Spec.Annotations = evil, &api.Annotations{Labels: map[string]string{evil: evil}}
	name := &api.Annotations{Name: evil}
	b := newBench(t, n, s, broken, &api.Secret{Id: "s", Spec: &api.SecretSpec{Annotations: name}},
		&api.Config{Id: "c", Spec: &api.ConfigSpec{Annotations: name, Data: []byte("</pre>" + evil)}},
		&api.Network{Id: "net", Spec: &api.NetworkSpec{Annotations: name}})
	paths := []string{"nodes?view=map", "load", "search?q=", "events?text=", "changes?who=", "events?node="}
	for _, m := range regexp.MustCompile(`<a href="([a-z]+)"`).FindAllStringSubmatch(b.page(t, "overview"), -1) {
		paths = append(paths, m[1])
	}
	for _, page := range []string{"service", "stack", "node", "config", "volume", "compare", "logs", "deployment", "route"} {
		paths = append(paths, page+"?name=")
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "=") {
			path += url.QueryEscape(evil)
		}
		page := b.page(t, path)
		if strings.Contains(page, "<img") {
			t.Errorf("%s has a tag that is a name", path)
		}
		if strings.Contains(path, "?") && !strings.Contains(page, "&lt;img") {
			t.Errorf("%s does not show the name", path)
		}
		if strings.Contains(page, " style=") || regexp.MustCompile(`\son[a-z]+="`).MatchString(page) {
			t.Errorf("%s has what its policy forbids", path)
		}
	}
}

// TestPaging checks that each row of a long table is on exactly one page.
func TestPaging(t *testing.T) {
	var all []model.Object
	for i := range 120 {
		all = append(all, service(fmt.Sprintf("s%03d", i), 0))
	}
	b := newBench(t, all...)
	for query, want := range map[string][]string{
		"": {"s000", "s049", "1–50 of 120"}, "?page=x": {"s000", "s049"}, "?page=2": {"s050", "s099"}, "?page=9": {"s100", "s119", "101–120 of 120"},
	} {
		page := b.page(t, "services"+query)
		rows := regexp.MustCompile(`data-name="(\w+)"`).FindAllStringSubmatch(page, -1)
		if rows[0][1] != want[0] || rows[len(rows)-1][1] != want[1] || !strings.Contains(page, want[len(want)-1]) {
			t.Errorf("services%s has %s to %s, want %v", query, rows[0][1], rows[len(rows)-1][1], want)
		}
	}
}

func TestVerdict(t *testing.T) {
	web, db := service("web", 2), service("db", 1)
	old := time.Now().Add(-time.Hour)
	b := newBench(t, node("n1"), web, db, task("t1", web, 1, api.TaskState_RUNNING), task("t2", web, 2, api.TaskState_RUNNING),
		task("t3", db, 1, api.TaskState_RUNNING))
	if page := b.page(t, "overview"); !strings.Contains(page, "Nothing is wrong") || !strings.Contains(page, "All healthy") {
		t.Errorf("a swarm in which all is well:\n%s", page)
	}
	b.change(t, func(tx *store.Tx) error {
		failed := model.Clone(tx.Snapshot().Task("t3"))
		failed.Status = &api.TaskStatus{State: api.TaskState_REJECTED, Err: "no such image", Timestamp: timestamppb.New(old)}
		return tx.Update(failed)
	})
	page := b.page(t, "overview")
	for _, want := range []string{
		"1 of 2 services is down", "no such image", old.UTC().Format("2006-01-02 15:04"), "View service", "1 down",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("a service that is down: no %q in\n%s", want, page)
		}
	}
	b.leader = ""
	page = b.page(t, "overview")
	for _, want := range []string{"The swarm has no leader", `datetime="2026-12-24T03:12:00Z">`, `Unreachable managers: <a href="node?name=host-n1">`} {
		if !strings.Contains(page, want) {
			t.Errorf("a swarm without a leader: no %q in\n%s", want, page)
		}
	}
}

// TestRollbackButton checks that a service broken by a change has a rollback button.
func TestRollbackButton(t *testing.T) {
	web := service("web", 1)
	b := newBench(t, node("n1"))
	b.Clock = func() time.Time { return time.Now().Add(-2 * time.Minute) }
	b.change(t, func(tx *store.Tx) error {
		return errors.Join(tx.Create(web), history.Record(tx, history.Author{Who: "cn=ann"}))
	})
	b.change(t, func(tx *store.Tx) error {
		next := model.Clone(tx.Snapshot().Service(web.GetId()))
		next.Spec.GetTask().GetContainer().Image = "app:broken"
		failed := task("t1", next, 1, api.TaskState_REJECTED)
		failed.Status.Err, failed.Status.Timestamp = "no such image", timestamppb.New(time.Now().Add(-time.Minute))
		return errors.Join(tx.Update(next), tx.Create(failed), history.Record(tx, history.Author{Who: "cn=ann"}))
	})
	const back = `name="revision" value="1"`
	if page := b.page(t, "overview"); !strings.Contains(page, back) || !strings.Contains(page, "app:1 → app:broken") {
		t.Errorf("no rollback button in\n%s", page)
	}
}

// follow opens the stream of the task map, and returns what reads the ids of the blocks that come before the next beat.
func (b *bench) follow(t *testing.T, query, lastEvent string) (next func() []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, b.URL+"/skep/v1/ui/live/nodes?view=map"+query, nil)
	if err != nil {
		t.Fatal(err)
	}
	if lastEvent != "" {
		req.Header.Set("Last-Event-ID", lastEvent)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, 1<<20)
	return func() (ids []string) {
		t.Helper()
		for lines.Scan() {
			data, ok := strings.CutPrefix(lines.Text(), "data: ")
			if !ok {
				continue
			}
			var m struct{ ID, HTML string }
			if err := json.Unmarshal([]byte(data), &m); err != nil {
				t.Fatal(err)
			}
			if m.ID == "" {
				return ids
			}
			ids = append(ids, m.ID)
		}
		t.Fatalf("the stream ended: %v", lines.Err())
		return nil
	}
}

// TestLive: a stream brings the whole content once, then only the blocks that changed, a few times a second.
func TestLive(t *testing.T) {
	web := service("web", 1)
	b := newBench(t, node("n1"), node("n2"), web, task("t1", web, 1, api.TaskState_STARTING))
	next := b.follow(t, "", "")
	if got := fmt.Sprint(next()); got != "[content]" {
		t.Errorf("first come %s", got)
	}
	for i := range 50 { // a burst is one change
		b.change(t, func(tx *store.Tx) error {
			n := model.Clone(tx.Snapshot().Node("n2"))
			n.Description.Hostname = fmt.Sprint("host-n2-", i)
			return tx.Update(n)
		})
	}
	var got []string
	for len(got) == 0 || got[len(got)-1] != "node-n2" {
		got = append(got, next()...)
	}
	if len(got) > 3 || strings.Contains(fmt.Sprint(got), "n1") {
		t.Errorf("one node changed, and the page got %v", got)
	}
}

// TestLoaded: what a page was loaded with does not come again, unless the page was connected before.
func TestLoaded(t *testing.T) {
	b := newBench(t, node("n1"))
	var sums []string
	for _, m := range regexp.MustCompile(` data-sum="([^"]+)"`).FindAllStringSubmatch(b.page(t, "nodes?view=map"), -1) {
		sums = append(sums, m[1])
	}
	have := "&have=" + strings.Join(sums, ".")
	if got := b.follow(t, have, "")(); len(got) > 0 {
		t.Errorf("the page gets %s again", got)
	}
	if got := fmt.Sprint(b.follow(t, have, "1")()); got != "[content]" {
		t.Errorf("after a lost connection the page gets %s", got)
	}
	b.change(t, func(tx *store.Tx) error { return tx.Create(node("n2")) })
	if got := fmt.Sprint(b.follow(t, have, "")()); got != "[task-map]" {
		t.Errorf("another node came, and the page gets %s", got)
	}
}

// TestErrorPage checks that a browser gets an error page that explains the failure.
func TestErrorPage(t *testing.T) {
	b := newBench(t, node("n1"))
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, b.URL+"/skep/v1/ui/nothing", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", "text/html")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusNotFound || !strings.Contains(string(body), "<p>There is no page nothing</p>") {
		t.Errorf("%d %s %v", resp.StatusCode, body, err)
	}
}

// explainStored explains a service without the observations of a leader.
func explainStored(s *store.Snapshot, target string) (*skepv1.ExplainResponse, error) {
	return insight.Explain(s, target, nil)
}

// TestVerdictOfJobsAndLostNodes: a finished job is no outage, and a lost node is not blamed on a service's change.
func TestVerdictOfJobsAndLostNodes(t *testing.T) {
	job, db := service("job", 1), service("db", 1)
	job.Spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
	b := newBench(t, node("n1"), job, db, task("t1", job, 0, api.TaskState_COMPLETE), task("t2", db, 1, api.TaskState_RUNNING))
	if page := b.page(t, "overview"); !strings.Contains(page, `"verdict ok"`) {
		t.Errorf("with a finished job:\n%s", page)
	}
	b.change(t, func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Node("n1"))
		n.Status.State = api.NodeStatus_DOWN
		return tx.Update(n)
	})
	page := b.page(t, "overview")
	if strings.Count(page, "data-problem=") != 1 || !strings.Contains(page, `<ul class="consequences"><li>Service <a href="service?name=db">db</a> is down`) ||
		strings.Contains(page, "Likely cause") {
		t.Errorf("with a lost node:\n%s", page)
	}
}

func TestOverviewShowsNotes(t *testing.T) {
	db := service("db", 1)
	db.Spec.Task.GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
	b := newBench(t, node("n1"), db, task("t1", db, 1, api.TaskState_RUNNING))
	if page := b.page(t, "overview"); !strings.Contains(page, "Notes (1)") ||
		!strings.Contains(page, "is not backed up, because no backup is set up") {
		t.Errorf("with a volume without a backup:\n%s", page)
	}
}

func TestRouteOfWebUI(t *testing.T) {
	b := newBench(t)
	b.change(t, func(tx *store.Tx) error {
		settings := &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: "admin.test"}}
		return errors.Join(routes.Settings().Put(tx, rand.Reader, settings))
	})
	if page := b.page(t, "routes"); !strings.Contains(page, ">Web UI<") {
		t.Errorf("the name of the web UI has no target:\n%s", page)
	}
}
