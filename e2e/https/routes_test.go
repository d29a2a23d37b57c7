package https

import (
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// wikiStack has a service in each kind of network. It is valid for both deploy commands.
const wikiStack = `
version: "3.9"
services:
  web:
    image: IMAGE
    command: [site]
    hostname: web
    networks: [sealed, default]
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {order: start-first, monitor: 1s}
      labels: {skep.https: wiki.test, skep.https.redirect: www.wiki.test}
  api:
    image: skep.test/exposes:1
    command: [serve, ":3000"]
    hostname: api
    networks: [closed]
    deploy:
      labels: {skep.https: Wiki.test/api}
  admin:
    image: IMAGE
    command: [site]
    hostname: admin
    networks: [six]
    deploy:
      labels: {skep.https: admin.wiki.test=80, skep.https.users: users}
networks:
  sealed: {driver_opts: {encrypted: ""}}
  closed: {labels: {skep.closed: "true"}}
  six: {external: true}
secrets:
  users: {file: users.txt}
`

// wiki is a swarm that runs wikiStack, seen from a host on its LAN.
type wiki struct {
	*harness.Project

	lan   *harness.ExternalHost
	roots *x509.CertPool
}

// TestRoutes deploys a stack with routes, and checks what a client sees against what skep reports.
func TestRoutes(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	w := wiki{Project: s.NewProject(t, "wiki", wikiStack), lan: s.NewExternalHost(t)}
	s.Docker(t, "m1", "commit", "--change", "EXPOSE 3000", s.Docker(t, "m1", "create", testimage.V1), "skep.test/exposes:1")
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--ipv6", "--subnet", "10.71.0.0/24", "--subnet", "fd00:71::/64", "six")
	w.setPassword(t, "first")
	if out, err := w.Skep(t, "", "deploy", "--resolve-image", "never"); err == nil || !strings.Contains(out, "skep https enable") {
		t.Fatalf("before HTTPS is enabled: %s", out)
	}
	w.roots = s.EnableHTTPS(t, "m1")
	w.Must(t, "", "deploy --plan --resolve-image never", "wiki_admin")
	s.Docker(t, "m1", "stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(w.Dir, "compose.yaml"), "wiki")
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"EveryNode", w.everyNode},
		{"Guards", w.guards},
		{"Draining", w.draining},
		{"Status", w.status},
		{"Teams", w.teams},
		{"NoKeyOnDisk", w.noKeyOnDisk},
		{"Removal", w.removal},
	} {
		if !t.Run(step.name, step.run) {
			t.Log(w.Skep(t, "", "status"))
			t.FailNow()
		}
	}
}

// setPassword writes the file of users, and returns its content.
func (w wiki) setPassword(t *testing.T, password string) string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	users := "anna:" + string(hash) + "\r\n"
	w.Write(t, "users.txt", users)
	return users
}

// get returns the status, location and body of the response from a node, or the error's text.
func (w wiki) get(t *testing.T, node, url string) string {
	t.Helper()
	transport := harness.RouterTransport(w.lan.NetNS, w.roots, func() string { return w.Node(t, node).Addr })
	transport.DisableKeepAlives = true
	client := &http.Client{
		Transport: transport, Timeout: time.Minute, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Get(url)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return strings.Join(strings.Fields(fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Location"), " ", string(body))), " ")
}

func (w wiki) want(t *testing.T, node, url, want string) {
	t.Helper()
	harness.Eventually(t, time.Minute, url+" at "+node, func() error { return harness.Contains(w.get(t, node, url), want) })
}

func (w wiki) label(t *testing.T, service string, flags ...string) {
	t.Helper()
	w.Docker(t, "m1", append(append([]string{"service", "update", "--detach"}, flags...), service)...)
}

func (w wiki) everyNode(t *testing.T) {
	for _, node := range []string{"m1", "w1"} {
		w.want(t, node, "https://wiki.test/apis", "200 web "+w.lan.Addr.String())
		w.want(t, node, "https://wiki.test/api/orders", "200 api")
		w.want(t, node, "https://anna:first@admin.wiki.test/", "200 admin")
		w.want(t, node, "http://wiki.test/a?b", "308 https://wiki.test/a?b")
		w.want(t, node, "https://www.wiki.test/a", "308 https://wiki.test/a")
		w.want(t, node, "http://other.test/", "404")
		w.want(t, node, "http://"+w.Node(t, node).Addr+"/.well-known/skep/health", "200 ok")
	}
	w.Must(t, "", "https ls", "wiki_api:3000", "redirect to wiki.test", "valid (local)")
	w.Must(t, "", "explain https://wiki.test", "wiki_web:80: 1 of 1 task ready; served by 2 of 2 nodes", "encrypted network wiki_sealed")
	w.Must(t, "", "explain outside wiki_api:3000", "https://wiki.test/api")
	w.WantProblem(t, "m1", time.Minute)
	w.WantNetCheckClean(t, "m1")
}

func (w wiki) guards(t *testing.T) {
	task := w.TaskID(t, "admin")
	w.want(t, "w1", "https://admin.wiki.test/", "401")
	users := w.setPassword(t, "second")
	w.Must(t, users, "secret rotate wiki_users --plan", "routes of service wiki_admin")
	w.Must(t, users, "secret rotate wiki_users")
	w.want(t, "w1", "https://anna:first@admin.wiki.test/", "401")
	w.want(t, "w1", "https://anna:second@admin.wiki.test/", "200")
	w.WantRefused(t, "m1", "in use by the following service: wiki_admin", "secret", "rm", "wiki_users")
	w.label(t, "wiki_admin", "--label-add", "skep.https.allow=192.0.2.0/24")
	w.want(t, "w1", "https://anna:second@admin.wiki.test/", "403")
	w.Must(t, "", "rollback wiki_admin --accept")
	w.want(t, "w1", "https://anna:second@admin.wiki.test/", "200")
	w.label(t, "wiki_admin", "--label-add", "skep.https.users.paths=/login")
	w.want(t, "w1", "https://admin.wiki.test/", "200")
	w.want(t, "w1", "https://admin.wiki.test/login", "401")
	w.Must(t, "", "explain https://admin.wiki.test", "need a password for /login")
	w.Docker(t, "m1", "service", "rollback", "--detach", "wiki_admin")
	w.want(t, "w1", "https://admin.wiki.test/", "401")
	if now := w.TaskID(t, "admin"); now != task {
		t.Error("a change of the route restarted the task")
	}
}

// draining replaces a task that exits at once on SIGTERM, during a request that outlasts the wait of tasks without one.
func (w wiki) draining(t *testing.T) {
	old, slow := w.TaskID(t, "web"), make(chan string)
	go func() { slow <- w.get(t, "m1", "https://wiki.test/?delay=20s") }()
	time.Sleep(time.Second) // until the request has reached the task
	w.label(t, "wiki_web", "--hostname", "new")
	w.want(t, "m1", "https://wiki.test/", "200 new")
	if got := <-slow; !strings.HasPrefix(got, "200 web") {
		t.Errorf("the request in flight: %s", got)
	}
	harness.Eventually(t, 8*time.Second, "the old task stops after its last request", func() error {
		return harness.Contains(w.Docker(t, "m1", "inspect", "--format", "{{.Status.State}}", old), "shutdown")
	})
}

func (w wiki) status(t *testing.T) {
	w.label(t, "wiki_api", "--label-add", "skep.https=wiki.test/api=8080")
	w.label(t, "wiki_admin", "--replicas", "0")
	w.want(t, "m1", "https://wiki.test/api", "502 Bad Gateway")
	w.WantProblem(t, "m1", time.Minute, "wiki_api", "does not listen at port 8080, only at port 3000")
	w.WantProblem(t, "m1", time.Minute, "https://admin.wiki.test has no ready task")
	if out, err := w.Skep(t, "", "explain", "https://wiki.test/api"); err == nil || !strings.Contains(out, "0 of 1 task ready") {
		t.Errorf("skep explain of a route that does not work: %s, %v", out, err)
	}
	w.label(t, "wiki_api", "--label-add", "skep.https=wiki.test/api=3000")
	w.label(t, "wiki_admin", "--replicas", "1")
	w.want(t, "m1", "https://wiki.test/api", "200 api")
	w.WantProblem(t, "m1", time.Minute)
}

func (w wiki) teams(t *testing.T) {
	config := t.TempDir()
	w.Must(t, "", "team add blog")
	w.Must(t, "", "user add bert --role operator --team blog -o "+filepath.Join(config, "bert"))
	harness.Run(t, "docker", "--config", config, "context", "import", "bert", filepath.Join(config, "bert"))
	bert := func(command ...string) string {
		out, err := harness.Try(t, time.Minute, "nsenter",
			append([]string{"--net=" + w.lan.NetNS, "env", "DOCKER_CONFIG=" + config, "DOCKER_CONTEXT=bert"}, command...)...)
		if err != nil {
			return out + err.Error()
		}
		return out
	}
	create := func(host string) string {
		return bert("docker", "service", "create", "--detach", "--no-resolve-image", "--name", "blog_web", "--network", "blog_net",
			"--hostname", "blog", "--label", "skep.https="+host, testimage.V1, "site")
	}
	harness.Eventually(t, time.Minute, "the manager serves the user", func() error {
		bert("docker", "network", "create", "-d", "overlay", "blog_net")
		return harness.Contains(create("wiki.test/blog"), "is not granted to team blog")
	})
	w.Must(t, "", "https grant *.blog.test --team blog", "1 change applied")
	create("www.blog.test")
	w.want(t, "w1", "https://www.blog.test/", "200 blog")
	skep := harness.SkepBinary(t)
	seen := bert(skep, "https", "ls") + bert(skep, "status")
	if !strings.Contains(seen, "www.blog.test") || strings.Contains(seen+bert(skep, "explain", "https://admin.wiki.test"), "wiki_") {
		t.Errorf("the team sees:\n%s", seen)
	}
	w.Must(t, "", "https revoke *.blog.test", "blog_web: its route is not served")
	w.want(t, "w1", "http://www.blog.test/", "404")
	w.WantProblem(t, "m1", time.Minute, "blog_web", "is not granted to team blog")
	w.Docker(t, "m1", "service", "rm", "blog_web")
}

// noKeyOnDisk searches the worker's files, and those that the manager does not encrypt.
func (w wiki) noKeyOnDisk(t *testing.T) {
	users, err := os.ReadFile(filepath.Join(w.Dir, "users.txt"))
	if err != nil {
		t.Fatal(err)
	}
	hash := strings.TrimSpace(strings.TrimPrefix(string(users), "anna:"))
	for _, n := range w.Nodes {
		// Programs contain the names of PEM blocks, but not their first line. A node's own key is in swarm-node.key.
		out, _ := harness.Try(t, time.Minute, "sh", "-c", `grep -rlF -D skip -e "$1" -e "PRIVATE KEY-----" "$2" "$3" || true`,
			"sh", hash, n.Dir, w.ExecRoot(t, n.Name))
		found := slices.DeleteFunc(strings.Fields(out), func(path string) bool { return strings.HasSuffix(path, "swarm-node.key") })
		if len(found) > 0 || !strings.Contains(out, "swarm-node.key") {
			t.Errorf("keys or password hashes on %s: %s", n.Name, out)
		}
	}
}

// removal checks that the routers' addresses keep no network from being removed, and that the ports are closed.
func (w wiki) removal(t *testing.T) {
	w.Must(t, "", "rm wiki")
	w.RemoveNetwork(t, "m1", "six", time.Minute)
	w.want(t, "w1", "http://wiki.test/", "connection refused")
	w.WantProblem(t, "m1", time.Minute)
	w.WantNetCheckClean(t, "m1")
}
