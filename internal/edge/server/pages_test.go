package server_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"html"
	"io"
	"log/slog"
	"maps"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/edge/ui"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// browser reads pages and sends their forms, as a user with a role.
type browser struct {
	*testing.T

	url, role string
	// site is what a browser says about where a request comes from.
	site   string
	state  *replica.Memory
	daemon *daemon
}

// withPages serves the pages of a swarm that runs services at once, and returns what was recorded when stop is called.
func withPages(t *testing.T) (b *browser, c *client.Client, recorded func() string) {
	t.Helper()
	log, err := audit.Open(audit.Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- log.Run(ctx) }()
	d := newDaemon(t, true)
	handler := newAPI(d, server.APIConfig{Audit: log, UI: &ui.Config{
		Follow: d.Follow, Leader: func() string { return managerID }, Seen: scope.View, Explain: explainStored,
		Load: func(context.Context, *store.Snapshot, load.Query) (*skepv1.LoadResponse, error) {
			return new(skepv1.LoadResponse), nil
		},
		History: func(context.Context, *store.Snapshot, load.HistoryQuery) (*skepv1.UsageHistory, error) {
			return new(skepv1.UsageHistory), nil
		},
		LoadCompose: func(ctx context.Context, file, name string, with compose.Attachments) (*compose.Stack, error) {
			dir := filepath.Join(t.TempDir(), "_") // as in the sandbox, the directory gives the stack no name
			if err := os.Mkdir(dir, 0o700); err != nil {
				return nil, err
			}
			path := filepath.Join(dir, "compose.yaml")
			if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
				return nil, err
			}
			for name, data := range with.Files {
				if err := errors.Join(os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o700), os.WriteFile(filepath.Join(dir, name), data, 0o600)); err != nil {
					return nil, err
				}
			}
			return compose.Load(ctx, compose.Options{Files: []string{path}, Name: name, Stored: with.Stored})
		},
		Overview: func(ctx context.Context, s *store.Snapshot) *skepv1.OverviewResponse {
			return insight.Overview(ctx, s, d, nil)
		},
	}})
	lead(t, d, handler)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if role := r.Header.Get("X-Role"); role != "" {
			cert := &x509.Certificate{Subject: pkix.Name{CommonName: "carol", OrganizationalUnit: []string{"skep-" + role}}}
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}, VerifiedChains: [][]*x509.Certificate{{cert}}}
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	c = clientOf(t, server)
	must[client.SwarmInitResult](t)(c.SwarmInit(t.Context(), client.SwarmInitOptions{ListenAddr: "0.0.0.0:2377"}))
	b = &browser{T: t, url: server.URL + "/skep/v1/ui/", role: "operator", site: "same-origin", state: d.state, daemon: d}
	return b, c, func() string {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		list, err := audit.Read(log.Dir(), 100)
		if err != nil {
			t.Fatal(err)
		}
		var lines strings.Builder
		for _, r := range list {
			if r.From != "" && r.Role != "admin" { // what the test set up is the admin's
				lines.WriteString(strings.Join([]string{r.Who, r.What, r.Object, r.Outcome}, " ") + "\n")
			}
		}
		return lines.String()
	}
}

// get returns a page, and its text without tags.
func (b *browser) do(method, path string, form url.Values) (status int, page, text string) {
	b.Helper()
	kind := ""
	if form != nil {
		kind = "application/x-www-form-urlencoded"
	}
	return b.send(method, path, kind, strings.NewReader(form.Encode()))
}

// upload sends a form with files, as browsers do.
func (b *browser) upload(path string, form url.Values, files map[string]string) (status int, text string) {
	b.Helper()
	var body bytes.Buffer
	w := multipart.NewWriter(&body)
	for key := range form {
		if err := w.WriteField(key, form.Get(key)); err != nil {
			b.Fatal(err)
		}
	}
	for name, content := range files {
		part, err := w.CreateFormFile("files", name)
		if err != nil {
			b.Fatal(err)
		}
		_, _ = io.WriteString(part, content) // it is in memory
	}
	if err := w.Close(); err != nil {
		b.Fatal(err)
	}
	status, _, text = b.send("POST", path, w.FormDataContentType(), &body)
	return status, text
}

func (b *browser) send(method, path, kind string, content io.Reader) (status int, page, text string) {
	b.Helper()
	req, err := http.NewRequestWithContext(b.Context(), method, b.url+path, content)
	if err != nil {
		b.Fatal(err)
	}
	req.Header.Set("X-Role", b.role)
	req.Header.Set("Sec-Fetch-Site", b.site)
	req.Header.Set("Content-Type", kind)
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		b.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		b.Fatal(err)
	}
	if to := resp.Header.Get("Location"); to != "" {
		return resp.StatusCode, to, to
	}
	clitest.CheckDialog(b.T, string(body))
	_, main, _ := strings.Cut(string(body), `<main id="main">`)
	main = html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(main, " "))
	return resp.StatusCode, string(body), strings.Join(strings.Fields(main), " ")
}

var hidden = regexp.MustCompile(`<input type="hidden" name="([^"]*)" value="([^"]*)">`)

// plan sends the form of an action and returns the form to apply with what the plan says.
func (b *browser) plan(form url.Values) (apply url.Values, text string) {
	b.Helper()
	status, page, text := b.do("POST", "plan", form)
	if status != http.StatusOK {
		b.Fatalf("plan %v: %d %s", form, status, text)
	}
	apply = maps.Clone(form)
	for _, m := range hidden.FindAllStringSubmatch(page, -1) {
		apply.Set(m[1], html.UnescapeString(m[2]))
	}
	return apply, text
}

// apply sends a plan's form back.
func (b *browser) apply(form url.Values, back string) {
	b.Helper()
	if status, to, text := b.do("POST", "apply", form); status != http.StatusSeeOther || to != back {
		b.Fatalf("apply %v: %d %s", form, status, text)
	}
}

func (b *browser) wants(text string, parts ...string) {
	b.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			b.Errorf("no %q in\n%s", part, text)
		}
	}
}

func simpleService(name string, replicas uint64) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: name}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "app:1"}},
	}
}

// TestActions: what users do on a page is planned, done as planned or not at all, allowed to whom it is on the API,
// and recorded with their names.
func TestActions(t *testing.T) {
	b, c, recorded := withPages(t)
	must[client.ServiceCreateResult](t)(c.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: simpleService("web", 2)}))
	awaitTasks(t, c, 2)
	service := func() swarm.Service {
		t.Helper()
		return must[client.ServiceInspectResult](t)(c.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})).Service
	}
	scale := url.Values{"action": {"scale"}, "service": {"web"}}
	if _, text := b.plan(scale); !strings.Contains(text, "Nothing would change") {
		t.Errorf("scale to what is there: %s", text)
	}
	scale.Set("tasks", "5")
	asked, text := b.plan(scale)
	b.wants(text, "Scale web", "3 tasks start", "replicas: 2 → 5", "skep scale web=5", "Apply")

	other := service()
	other.Spec.TaskTemplate.ContainerSpec.Image = "app:2"
	must[client.ServiceUpdateResult](t)(c.ServiceUpdate(t.Context(), other.ID, client.ServiceUpdateOptions{Version: other.Version, Spec: other.Spec}))
	status, page, text := b.do("POST", "apply", asked)
	if status != http.StatusConflict {
		t.Errorf("an old plan: %d", status)
	}
	b.wants(text, "Nothing was changed", "3 tasks start")
	if n := *service().Spec.Mode.Replicated.Replicas; n != 2 {
		t.Errorf("an old plan was done: %d tasks", n)
	}
	for _, m := range hidden.FindAllStringSubmatch(page, -1) {
		asked.Set(m[1], m[2])
	}
	b.apply(asked, "service?name=web")
	if got := service().Spec; *got.Mode.Replicated.Replicas != 5 || got.TaskTemplate.ContainerSpec.Image != "app:2" {
		t.Errorf("%+v", got)
	}

	for _, bad := range []string{"-1", "many", "1e3"} {
		scale.Set("tasks", bad)
		status, _, text := b.do("POST", "plan", scale)
		if status != http.StatusBadRequest || !strings.Contains(text, "is not a number of tasks") {
			t.Errorf("%s tasks: %d %s", bad, status, text)
		}
	}
	if status, _, text := b.do("POST", "plan", url.Values{"action": {"scale"}, "service": {"gone"}}); status != http.StatusNotFound {
		t.Errorf("a service that is not there: %d %s", status, text)
	}
	if status, _, _ := b.do("POST", "plan", url.Values{"action": {"explode"}}); status != http.StatusNotFound {
		t.Errorf("an action that is not there: %d", status)
	}

	b.site = "cross-site"
	if status, _, _ := b.do("POST", "apply", asked); status != http.StatusForbidden {
		t.Errorf("another page writes: %d", status)
	}
	b.site = "same-site" // another port of this machine
	if status, _, _ := b.do("POST", "apply", asked); status != http.StatusForbidden {
		t.Errorf("a page of another port writes: %d", status)
	}
	b.site = "same-origin"
	if _, page, _ := b.do("GET", "service?name=web", nil); !strings.Contains(page, `<button id="do-scale-web">Scale</button>`) {
		t.Errorf("an operator has no button:\n%s", page)
	}
	b.role = "viewer"
	if _, page, _ := b.do("GET", "service?name=web", nil); !strings.Contains(page, `<button id="do-scale-web" disabled`) || !strings.Contains(page, "Needs the role operator") {
		t.Errorf("a viewer may press the button:\n%s", page)
	}
	if status, _, text := b.do("POST", "plan", asked); status != http.StatusForbidden {
		t.Errorf("a viewer plans: %d %s", status, text)
	}
	if status, _, _ := b.do("POST", "apply", asked); status != http.StatusForbidden {
		t.Errorf("a viewer applies: %d", status)
	}
	b.wants(recorded(), "cn=carol ou=skep-operator POST /services/{id}/update web done\n", "cn=carol ou=skep-viewer POST /skep/v1/ui/plan  refused\n")
}

// TestServiceActions does all that the page of a service offers.
func TestServiceActions(t *testing.T) {
	b, c, _ := withPages(t)
	must[client.ServiceCreateResult](t)(c.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: simpleService("web", 2)}))
	awaitTasks(t, c, 2)
	service := func() swarm.Service {
		t.Helper()
		return must[client.ServiceInspectResult](t)(c.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})).Service
	}
	do := func(action string, more url.Values, says ...string) {
		t.Helper()
		form := url.Values{"action": {action}, "service": {"web"}}
		maps.Copy(form, more)
		form, text := b.plan(form)
		b.wants(text, says...)
		b.apply(form, "service?name=web")
	}
	wait(t, func() bool {
		return len(must[client.TaskListResult](t)(c.TaskList(t.Context(), client.TaskListOptions{})).Items) == 2
	})
	do("image", url.Values{"image": {"app:2"}}, "image: app:1 → app:2", "2 tasks restart",
		"docker service update --no-resolve-image --image app:2 web")
	if got := service().Spec.TaskTemplate.ContainerSpec.Image; got != "app:2" {
		t.Errorf("the image is %s", got)
	}
	do("restart", nil, "restart")
	if service().Spec.TaskTemplate.ForceUpdate != 1 {
		t.Error("the service did not restart")
	}
	_, page, text := b.do("GET", "service?name=web", nil)
	b.wants(text, "Created", "image app:1 → app:2", "current", "Compare revisions")
	b.wants(page, `id="do-back-web-1"`, `id="do-image-web"`, `id="do-restart-web"`)
	fixture.SucceedRollouts(t, b.state)
	do("back", url.Values{"revision": {"1"}}, "Roll back to revision 1 of web", "image: app:2 → app:1", "skep rollback web 1")
	if got := service().Spec.TaskTemplate.ContainerSpec.Image; got != "app:1" {
		t.Errorf("the image is %s", got)
	}
	_, _, text = b.do("GET", "compare?name=web&from=1&to=2", nil)
	b.wants(text, "image app:1 → app:2")

	set := func(state api.UpdateStatus_UpdateState) {
		t.Helper()
		if _, err := b.state.Update(t.Context(), func(tx *store.Tx) error {
			s := model.Clone(tx.Snapshot().Service(service().ID))
			s.UpdateStatus = &api.UpdateStatus{State: state, Message: "update in progress"}
			return tx.Update(s)
		}); err != nil {
			t.Fatal(err)
		}
	}
	set(api.UpdateStatus_UPDATING)
	do("hold", nil, "no further task is replaced", "skep pause web")
	if got := service().UpdateStatus; got.State != swarm.UpdateStatePaused || !strings.HasPrefix(got.Message, "update paused by ") {
		t.Errorf("%+v", got)
	}
	do("resume", nil, "the other tasks are replaced", "update paused by")
	fixture.SucceedRollouts(t, b.state)
	do("image", url.Values{"image": {"app:3"}}, "app:1 → app:3")
	do("undo", nil, "Roll back to revision", "skep rollback web")
	if got := service().Spec.TaskTemplate.ContainerSpec.Image; got != "app:1" {
		t.Errorf("after the rollback the image is %s", got)
	}

	// The rollback may still replace the task: one that is to stop has no lines here.
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		tasks := must[client.TaskListResult](t)(c.TaskList(t.Context(), client.TaskListOptions{})).Items
		first := slices.IndexFunc(tasks, func(task swarm.Task) bool { return task.Slot == 1 && task.DesiredState == swarm.TaskStateRunning })
		if first >= 0 {
			_, text = b.plan(url.Values{"action": {"lines"}, "task": {tasks[first].ID}, "name": {"web.1"}})
		}
		if strings.Contains(text, "hello") || time.Now().After(end) {
			break
		}
	}
	b.wants(text, "Last lines of web.1", "hello", "oops", "Close")

	form, text := b.plan(url.Values{"action": {"remove"}, "service": {"web"}})
	b.wants(text, "All tasks of web stop", "skep rm --service web")
	b.apply(form, "services")
	_, _, text = b.do("GET", "service?name=web", nil)
	b.wants(text, "There is no service web")
}

// TestStackActions: a stack returns to what it was, as a whole.
func TestStackActions(t *testing.T) {
	b, c, _ := withPages(t)
	create := func(name string) {
		t.Helper()
		spec := simpleService(name, 1)
		spec.Labels = map[string]string{stackname.Label: "shop"}
		must[client.ServiceCreateResult](t)(c.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}))
	}
	create("shop_web")
	b.apply(url.Values{"action": {"scale"}, "service": {"shop_web"}, "tasks": {"3"}, "seen": {func() string {
		form, _ := b.plan(url.Values{"action": {"scale"}, "service": {"shop_web"}, "tasks": {"3"}})
		return form.Get("seen")
	}()}}, "service?name=shop_web")
	create("shop_db")
	awaitTasks(t, c, 4)
	_, _, text := b.do("GET", "stacks", nil)
	b.wants(text, "shop Healthy 2")
	_, page, text := b.do("GET", "stack?name=shop", nil)
	b.wants(text, "create shop_db", "shop_web: replicas 1 → 3", "current")
	b.wants(page, `id="do-stackback-shop-1"`)
	form, text := b.plan(url.Values{"action": {"stackback"}, "stack": {"shop"}, "revision": {"1"}})
	b.wants(text, "Roll back to revision 1 of stack shop", "remove service shop_db", "replicas: 3 → 1")
	b.apply(form, "stack?name=shop")
	if list := must[client.ServiceListResult](t)(c.ServiceList(t.Context(), client.ServiceListOptions{})).Items; len(list) != 1 || *list[0].Spec.Mode.Replicated.Replicas != 1 {
		t.Errorf("%+v", list)
	}
}

// TestDeployFile deploys a compose file that a user pasted.
func TestDeployFile(t *testing.T) {
	b, c, _ := withPages(t)
	form := url.Values{"action": {"deploy"}}
	_, text := b.plan(form)
	b.wants(text, "Deploy a stack", "as soon as there is a file")
	form.Set("file", "services: {web: {image: app:1")
	if status, _, text := b.do("POST", "plan", form); status != http.StatusBadRequest {
		t.Errorf("a file that is none: %d %s", status, text)
	}
	form.Set("file", "name: shop\r\nservices:\r\n  web:\r\n    image: app:1\r\n    deploy: {replicas: 2}\r\n")
	form, text = b.plan(form)
	b.wants(text, "Deploy shop", "create service shop_web: 2 tasks start", "create network shop_default", "skep deploy")
	b.apply(form, "stack?name=shop")
	must[client.ServiceInspectResult](t)(c.ServiceInspect(t.Context(), "shop_web", client.ServiceInspectOptions{}))
	if status, _, _ := b.do("POST", "apply", form); status != http.StatusConflict {
		t.Errorf("twice the same: %d", status)
	}

	with := url.Values{"action": {"deploy"}, "file": {"name: env\nservices: {web: {image: app:1, env_file: conf/web.env}}\n"}}
	if status, text := b.upload("plan", with, nil); status != http.StatusBadRequest || !strings.Contains(text, "conf/web.env") {
		t.Errorf("without a file that it names: %d %s", status, text)
	}
	if status, text := b.upload("plan", with, map[string]string{"conf/web.env": "A=secret\n"}); status != http.StatusOK || !strings.Contains(text, "read with conf/web.env") || strings.Contains(text, "secret") {
		t.Errorf("with the file that it names: %d %s", status, text)
	}

	form.Set("file", "name: shop\nservices: {web: {image: app:2, deploy: {replicas: 2}}}\n")
	form, text = b.plan(form)
	b.wants(text, "image: app:1 → app:2")
	other := must[client.ServiceInspectResult](t)(c.ServiceInspect(t.Context(), "shop_web", client.ServiceInspectOptions{})).Service
	other.Spec.TaskTemplate.ContainerSpec.Env = []string{"A=b"}
	must[client.ServiceUpdateResult](t)(c.ServiceUpdate(t.Context(), other.ID, client.ServiceUpdateOptions{Version: other.Version, Spec: other.Spec}))
	status, _, text := b.do("POST", "apply", form)
	b.wants(text, "Nothing was changed", "environment A")
	now := must[client.ServiceInspectResult](t)(c.ServiceInspect(t.Context(), "shop_web", client.ServiceInspectOptions{})).Service
	if status != http.StatusConflict || now.Spec.TaskTemplate.ContainerSpec.Image != "app:1" {
		t.Errorf("an old plan: %d, and the service has the image %s", status, now.Spec.TaskTemplate.ContainerSpec.Image)
	}
}

// TestDeployWaits: a service that waits for the end of another starts after it, also when its form was answered before.
func TestDeployWaits(t *testing.T) {
	slow.Skip(t)
	b, c, _ := withPages(t)
	form := url.Values{"action": {"deploy"}, "file": {`name: shop
services:
  migrate: {image: app:1}
  web: {image: app:1, depends_on: {migrate: {condition: service_completed_successfully}}}
`}}
	form, text := b.plan(form)
	b.wants(text, "shop_web waits until shop_migrate has completed")
	b.apply(form, "stack?name=shop")
	wait(t, func() bool {
		_, _, text = b.do("GET", "stack?name=shop", nil)
		return strings.Contains(text, "Deployment in progress Waiting for shop_migrate: 0/1 complete")
	})
	if _, err := c.ServiceInspect(t.Context(), "shop_web", client.ServiceInspectOptions{}); err == nil {
		t.Errorf("a service does not wait:\n%s", text)
	}
	if _, err := b.state.Update(t.Context(), func(tx *store.Tx) error {
		for k := range tx.Snapshot().Tasks() {
			k = model.Clone(k)
			k.Status.State = api.TaskState_COMPLETE
			if err := tx.Update(k); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	wait(t, func() bool {
		_, err := c.ServiceInspect(t.Context(), "shop_web", client.ServiceInspectOptions{})
		return err == nil
	})
	wait(t, func() bool {
		_, _, text = b.do("GET", "stack?name=shop", nil)
		return !strings.Contains(text, "Deployment in progress")
	})
}

// explainStored explains a service without the observations of a leader.
func explainStored(s *store.Snapshot, target string) (*skepv1.ExplainResponse, error) {
	return insight.Explain(s, target, nil)
}
