package security

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestTeamLink checks that a user with only a scoped link can scale a service of their stack and sees no others. It
// sends a browser's requests instead of using Chromium, which aborts requests whenever the host gets a new interface,
// as it does for each task here.
func TestTeamLink(t *testing.T) {
	t.Parallel()
	authority := harness.NewAuthority(t)
	authority.Issue(t, "server", 1)
	d := harness.NewDaemon(t)
	port, page := harness.FreePort(t), harness.FreePort(t)
	d.Start(t, "--listen-addr", port, "--advertise-addr", port, "--ui-addr", page, "--tlscert", authority.Path("server.pem"),
		"--tlskey", authority.Path("server.key"))
	d.Docker(t, "load", "-i", harness.Images(t))
	d.Docker(t, "swarm", "init")
	for _, name := range []string{"shop_web", "blog_web"} {
		d.Docker(t, "service", "create", "-d", "--name", name, testimage.V1, "log")
	}
	var link struct{ Link string }
	out := harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "--json", "ui", "link", "add", "bob", "--role", "operator",
		"--stack", "shop", "--for", "1h")
	if err := json.Unmarshal([]byte(out), &link); err != nil {
		t.Fatalf("the link: %s, %v", out, err)
	}

	cookies, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	browser := &http.Client{
		Timeout: time.Minute, Jar: cookies,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority.Pool(t), MinVersion: tls.VersionTLS12}},
	}
	ask := func(method, path string, form url.Values) (status int, text string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "https://"+page+path, strings.NewReader(form.Encode()))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Sec-Fetch-Site", "same-origin")
		resp, err := browser.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(data)
	}
	_, code, _ := strings.Cut(link.Link, "#")
	if status, text := ask("POST", "/", url.Values{"code": {code}}); status != http.StatusOK {
		t.Fatalf("open the link: %d %s", status, text)
	}
	const pages = "/skep/v1/ui/"
	for _, view := range []string{
		"overview", "nodes?view=map", "stacks", "nodes", "node?name=" + d.Docker(t, "info", "--format", "{{.Name}}"), "secrets",
		"changes", "logs", "services", "jobs", "routes", "volumes", "networks", "images", "events", "teams", "search", "load",
	} {
		status, text := ask("GET", pages+strings.TrimSpace(view), nil)
		if status != http.StatusOK || strings.Contains(text, "blog_web") {
			t.Errorf("%s: %d, and it should show no service of another stack:\n%s", view, status, text)
		}
		if (view == "overview" || view == "logs") && !strings.Contains(text, "shop_web") {
			t.Errorf("%s does not show the user's service:\n%s", view, text)
		}
	}
	harness.Eventually(t, time.Minute, "the usage history of the node", func() error {
		_, text := ask("GET", pages+"load?node="+strings.TrimSpace(d.Docker(t, "info", "--format", "{{.Name}}")), nil)
		if strings.Contains(text, "blog_web") {
			t.Fatalf("it shows a service of another stack:\n%s", text)
		}
		return harness.Contains(text, "shop_web.1")
	})
	scale := url.Values{"action": {"scale"}, "service": {"blog_web"}, "tasks": {"2"}}
	if status, text := ask("POST", pages+"plan", scale); status != http.StatusNotFound {
		t.Errorf("scale a service of another stack: %d %s", status, text)
	}
	scale.Set("service", "shop_web")
	status, text := ask("POST", pages+"plan", scale)
	seen := regexp.MustCompile(`name="seen" value="([^"]+)"`).FindStringSubmatch(text)
	if status != http.StatusOK || seen == nil || !strings.Contains(text, "1 task starts") {
		t.Fatalf("plan to scale: %d %s", status, text)
	}
	scale.Set("seen", seen[1])
	if status, text := ask("POST", pages+"apply", scale); status != http.StatusOK || !strings.Contains(text, "shop_web") {
		t.Errorf("scale: %d %s", status, text)
	}
	if n := strings.TrimSpace(d.Docker(t, "service", "inspect", "--format", "{{.Spec.Mode.Replicated.Replicas}}", "shop_web")); n != "2" {
		t.Errorf("shop_web wants %s tasks, not 2", n)
	}
	if log := harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "audit", "ls"); !strings.Contains(log, "bob") {
		t.Errorf("the audit log does not say who scaled the service:\n%s", log)
	}

	for stack, want := range map[string]int{"shop": http.StatusOK, "blog": http.StatusNotFound} {
		d.Docker(t, "service", "create", "-d", "--name", stack+"_db", "--replicas", "0", "--env", "KEY=value-of-"+stack,
			"--label", "com.docker.stack.namespace="+stack, testimage.V1)
		for _, action := range []string{"edit", "environment", "removestack"} {
			status, text := ask("POST", pages+"plan", url.Values{"action": {action}, "stack": {stack}, "service": {stack + "_db"}})
			if status != want || strings.Contains(text, "value-of-blog") {
				t.Errorf("%s in stack %s: %d %s", action, stack, status, text)
			}
		}
	}
	secret := url.Values{"action": {"newsecret"}, "name": {"shop_key"}, "value": {"x"}, "seen": {"shop_key"}}
	if status, text := ask("POST", pages+"apply", secret); status != http.StatusOK || !strings.Contains(text, "shop_key") {
		t.Errorf("create a secret: %d %s", status, text)
	}

	container := ""
	harness.Eventually(t, time.Minute, "a task runs", func() error {
		container = d.Docker(t, "ps", "--quiet", "--no-trunc", "--filter", "name=shop_web.1")
		if container == "" {
			return errors.New("it has no container")
		}
		return harness.Contains(d.Docker(t, "service", "ls", "--filter", "name=shop_web"), "2/2")
	})
	const line = `["/bin/testapp", "pause"]`
	command := url.Values{"action": {"exec"}, "service": {"shop_web"}, "line": {line}, "seen": {container + " " + line}}
	go func() { // the revocation ends the request
		if resp, err := browser.PostForm("https://"+page+pages+"apply", command); err == nil {
			resp.Body.Close()
		}
	}()
	wantCommands := func(want int) {
		t.Helper()
		harness.Eventually(t, 20*time.Second, fmt.Sprintf("the task has %d commands", want), func() error {
			if out := d.Docker(t, "top", container); strings.Count(out, "pause") != want {
				return errors.New(out)
			}
			return nil
		})
	}
	wantCommands(1)

	site := &url.URL{Scheme: "https", Host: page, Path: "/"}
	session := cookies.Cookies(site)
	if status, text := ask("POST", pages+"signout", nil); status != http.StatusOK {
		t.Fatalf("sign out: %d %s", status, text)
	}
	wantCommands(0)
	cookies.SetCookies(site, session)
	harness.Eventually(t, 10*time.Second, "a copy of the cookie is refused", func() error {
		if status, text := ask("GET", pages+"wrong", nil); status != http.StatusForbidden || !strings.Contains(text, "Your session has expired, or was revoked") {
			return harness.Unexpected(text, nil)
		}
		return nil
	})
}
