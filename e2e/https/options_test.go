package https

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// documentedStack returns the compose file on a page of docs/use, with test domains and further replacements.
func documentedStack(t *testing.T, page string, replacements ...string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/use/" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, stack, _ := strings.Cut(string(text), "```yaml\n")
	stack, _, _ = strings.Cut(stack, "```")
	return strings.NewReplacer(append(replacements, "example.com", "example.test")...).Replace(stack)
}

const shopPage = "https://shop.example.test/page"

// optionSwarm runs the example of docs/use/https-options.md.
type optionSwarm struct {
	wiki

	// cookies are those of a user with a sticky session, and task is the host name of its task.
	cookies, task string
}

// TestOptionsUnderFailures follows a signed-in user with a sticky session through changes and failures.
func TestOptionsUnderFailures(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := harness.NewSwarm(t, 3, 0)
	s.LoadImages(t)
	stack := documentedStack(t, "https-options.md", "registry.example/web:1", "IMAGE\n    command: [site]")
	o := &optionSwarm{wiki: wiki{Project: s.NewProject(t, "shop", stack), lan: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1")}}
	o.Must(t, "", harness.DeployAndWait)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"Example", o.example},
		{"MissingServer", o.missingServer},
		{"Rollback", o.rollback},
		{"ServerRelease", o.serverRelease},
		{"ServerOutage", o.serverOutage},
		{"RestrictedUser", o.restrictedUser},
		{"NodeFailures", o.nodeFailures},
		{"EndOfTask", o.endOfTask},
	} {
		if !t.Run(step.name, step.run) {
			t.Fatal(o.Skep(t, "", "status"))
		}
	}
}

// visit sends a request with the user's cookies and a forged identity. It returns the response's status and body, or the
// error's text, and its headers.
func (o *optionSwarm) visit(t *testing.T, node, url string, header ...string) (string, http.Header) {
	t.Helper()
	transport := harness.RouterTransport(o.lan.NetNS, o.roots, func() string { return o.Node(t, node).Addr })
	transport.DisableKeepAlives = true
	q, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	q.Header = http.Header{"Cookie": {o.cookies}, "Remote-User": {"forged"}}
	if len(header) > 0 {
		q.Header.Set(header[0], header[1])
	}
	response, err := transport.RoundTrip(q)
	if err != nil {
		return err.Error(), nil
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(string(body))), response.Header
}

func (o *optionSwarm) await(t *testing.T, url, want string) {
	t.Helper()
	for _, n := range o.Nodes {
		harness.Eventually(t, time.Minute, url+" at "+n.Name, func() error {
			got, _ := o.visit(t, n.Name, url)
			return harness.Contains(got, want)
		})
	}
}

func (o *optionSwarm) startSession(t *testing.T) {
	t.Helper()
	got, h := o.visit(t, "m1", shopPage)
	cookies := h.Values("Set-Cookie")
	if len(cookies) == 0 {
		t.Fatalf("no cookie: %s", got)
	}
	sticky, _, _ := strings.Cut(cookies[len(cookies)-1], ";")
	o.cookies, o.task = "session=anna; "+sticky, strings.Fields(got)[1]
}

// wantSession checks without retries that every node serves the user from the same task, and refuses others.
func (o *optionSwarm) wantSession(t *testing.T) {
	t.Helper()
	for _, n := range o.Nodes {
		for range 3 {
			if got, _ := o.visit(t, n.Name, shopPage); got != "200 "+o.task+" user=anna" {
				t.Fatalf("at %s: %s, want the task %s", n.Name, got, o.task)
			}
		}
		if got := o.get(t, n.Name, shopPage); !strings.HasPrefix(got, "401") {
			t.Fatalf("at %s without a session: %s", n.Name, got)
		}
	}
}

func (o *optionSwarm) example(t *testing.T) {
	o.await(t, shopPage, "200 ")
	o.startSession(t)
	_, h := o.visit(t, "m2", shopPage, "Accept-Encoding", "gzip")
	if h.Get("Strict-Transport-Security") != "max-age=31536000" || h["X-Powered-By"] != nil || h.Get("Content-Encoding") != "gzip" {
		t.Errorf("headers: %v", h)
	}
	for i, want := range strings.Fields("200 200 200 200 200 429") {
		if got := o.get(t, "m1", "https://shop.example.test/login"); !strings.HasPrefix(got, want) {
			t.Errorf("attempt %d: %s", i, got)
		}
	}
	o.Must(t, "", "explain https://shop.example.test", "5 requests in 10m", "on one task", "x-powered-by", "gzip", "download for 1h")
	o.WantRefused(t, "m1", "such as 20/s", "service", "update", "--label-add", "skep.https.rate-limit=fast", "shop_web")
}

func (o *optionSwarm) missingServer(t *testing.T) {
	o.WantRefused(t, "m1", "did you mean skep.https.auth", "service", "update", "-d", "--label-add", "skep.http.auth=login.test", "shop_web")
	typo := o.NewProject(t, "typo", "services: {web: {image: IMAGE, command: [site], deploy: {labels: {skep.https: typo.test, skep.https.auth: logn.test}}}}")
	if out, err := typo.Skep(t, "", strings.Fields(harness.DeployAndWait)...); err == nil || !strings.Contains(out, "logn.test") {
		t.Errorf("a deployment without its server: %v\n%s", err, out)
	}
	typo.Must(t, "", "rm typo")
	o.label(t, "shop_web", "--label-add", "skep.https.auth=login.test/check", "--label-add", "skep.https.auth.headers=Remote-User")
	o.await(t, shopPage, "503 ")
	o.Must(t, "", "https ls", "login.test/check is missing")
	o.Docker(t, "m1", "network", "create", "-d", "overlay", "sso")
	o.CreateService(t, "m1", "sso_login", strings.Fields("--detach --network sso --update-order start-first -l skep.https=login.test"), "login")
	o.WantProblem(t, "m1", time.Minute, "shop_web", "sso_login, which lacks the label skep.https.auth-server=true")
	o.label(t, "sso_login", "--label-add", "skep.https.auth-server=true")
	o.await(t, shopPage, "user=anna")
	o.wantSession(t)
	o.WantProblem(t, "m1", time.Minute)
	o.Must(t, "", "logs --https sso_login", "GET login.test/check")
}

func (o *optionSwarm) rollback(t *testing.T) {
	o.label(t, "shop_web", "--label-rm", "skep.https.auth", "--label-rm", "skep.https.auth.headers", "--label-rm", "skep.https.sticky")
	o.await(t, shopPage, "user=forged")
	o.Docker(t, "m1", "service", "rollback", "--detach", "shop_web")
	o.await(t, shopPage, "user=anna")
	o.wantSession(t)

	// An automatic rollback keeps the protection that its update has added.
	o.CreateService(t, "m1", "notes", strings.Fields("--network sso -l skep.https=notes.test"), "site")
	o.label(t, "notes", "--args", "exit 1", "--update-failure-action", "rollback",
		"--label-add", "skep.https.auth=login.test/check", "--label-add", "skep.https.auth.headers=Remote-User")
	harness.Eventually(t, time.Minute, "the update is rolled back", func() error {
		return harness.Contains(o.Docker(t, "m1", "service", "inspect", "notes"), "rollback completed")
	})
	o.await(t, "https://notes.test/page", "user=anna")
	o.Docker(t, "m1", "service", "rm", "notes")
}

func (o *optionSwarm) serverRelease(t *testing.T) {
	o.label(t, "sso_login", "--force")
	harness.Eventually(t, time.Minute, "the server is replaced", func() error {
		o.wantSession(t)
		return harness.Contains(o.Docker(t, "m1", "service", "inspect", "sso_login"), "update completed")
	})
}

func (o *optionSwarm) serverOutage(t *testing.T) {
	var group sync.WaitGroup
	for _, n := range o.Nodes {
		for range 24 {
			group.Go(func() {
				if got, _ := o.visit(t, n.Name, shopPage, "Login-Delay", "1m"); !strings.HasPrefix(got, "503") {
					t.Errorf("with a silent server: %s", got)
				}
			})
		}
	}
	group.Wait()
	o.WantProblem(t, "m1", time.Minute, "shop_web", "mostly fails or times out")
	o.label(t, "sso_login", "--replicas", "0")
	o.await(t, shopPage, "503 ")
	o.WantProblem(t, "m1", time.Minute, "shop_web", "has no ready task", "skep explain https://login.test")
	if out, _ := o.Skep(t, "", "explain", "https://login.test"); !strings.Contains(out, "Scale it up") {
		t.Errorf("the advised command prints: %s", out)
	}
	o.label(t, "sso_login", "--replicas", "1")
	o.await(t, shopPage, "user=anna")
	for range 8 {
		o.wantSession(t)
	}
	o.WantProblem(t, "m1", time.Minute)
}

func (o *optionSwarm) restrictedUser(t *testing.T) {
	deploy := func(user *harness.Operator, stack, command, labels string) {
		p := o.NewProject(t, stack, fmt.Sprintf("services: {web: {image: IMAGE, command: [%s], deploy: {labels: {skep.https: %s.test, %s}}}}",
			command, stack, labels))
		if out, err := user.Skep("deploy", "-d", "--resolve-image", "never", "--name", stack, filepath.Join(p.Dir, "compose.yaml")); err != nil {
			t.Fatal(out, err)
		}
	}
	blog, staff := o.NewOperator(t, o.lan, "blog"), o.NewOperator(t, o.lan, "staff")
	o.Must(t, "", "https grant blog.test --stack blog")
	o.Must(t, "", "https grant staff.test --stack staff")
	deploy(staff, "staff", "login", `skep.https.auth-server: "true"`)
	deploy(blog, "blog", "site", "skep.https.auth: login.test, skep.https.auth.headers: Remote-User, skep.https.header.A: b")
	o.await(t, "https://staff.test/", "200")
	o.await(t, "https://blog.test/page", "503 ")
	o.Must(t, "", "https ls", "skep.https.auth-server.cookies")
	o.label(t, "sso_login", "--label-add", "skep.https.auth-server.cookies=session")
	o.await(t, "https://blog.test/page", "user=anna")
	if out, err := blog.Skep("explain", "https://blog.test"); err != nil || strings.Contains(out, "sso_login") {
		t.Errorf("with the shared server: %s, %v", out, err)
	}
	o.Must(t, "", "https grant login.test --stack sso")
	if out, err := o.Skep(t, "", "team", "add", "sso"); err == nil || !strings.Contains(out, "would refuse all clients") {
		t.Errorf("giving the shared server to a team: %s", out)
	}
	deploy(blog, "blog", "site", "skep.https.auth: staff.test")
	o.await(t, "https://blog.test/page", "503 ")
	if out, _ := blog.Skep("https", "ls"); !strings.Contains(out, "staff.test is missing") || strings.Contains(out, "staff_web") {
		t.Errorf("with another stack's server: %s", out)
	}
}

// nodeFailures restarts the leader's daemon, and then disconnects a node for a moment.
func (o *optionSwarm) nodeFailures(t *testing.T) {
	leader, err := o.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	other := map[bool]string{true: "m2", false: "m1"}[leader == "m1"]
	o.Dev(t, "kill", leader)
	harness.Eventually(t, time.Minute, "another manager leads", func() error {
		o.wantSession(t)
		if now, err := o.Leader(t, other); err != nil || now == leader {
			return harness.Unexpected(now, err)
		}
		return nil
	})
	o.Dev(t, "start", leader)
	o.wantSession(t)
	o.WantReady(t, other, leader)
	o.wantSession(t)

	o.Dev(t, "cut", leader)
	if got := o.get(t, other, shopPage); !strings.HasPrefix(got, "401") && !strings.HasPrefix(got, "503") {
		t.Errorf("without a session, during the outage: %s", got)
	}
	o.Dev(t, "heal", leader)
	o.await(t, shopPage, "user=anna")
	o.WantProblem(t, other, time.Minute)
}

func (o *optionSwarm) endOfTask(t *testing.T) {
	old := o.task
	o.Docker(t, "m1", "service", "update", "--quiet", "--force", "shop_web")
	if o.startSession(t); o.task == old {
		t.Error("the session has outlived its task")
	}
	o.wantSession(t)
}
