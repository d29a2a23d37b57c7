package security

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestLinks checks that a session opened with a link at one manager is valid at the other, until the link is removed.
func TestLinks(t *testing.T) {
	t.Parallel()
	authority := harness.NewAuthority(t)
	authority.Issue(t, "server", 1)
	browser := &http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		// login codes are sent only to the test's managers
		TLSClientConfig: &tls.Config{RootCAs: authority.Pool(t), MinVersion: tls.VersionTLS12}, ForceAttemptHTTP2: true,
	}}
	managers, pages := []*harness.Daemon{harness.NewDaemon(t), harness.NewDaemon(t)}, []string{harness.FreePort(t), harness.FreePort(t)}
	for i, d := range managers {
		port := harness.FreePort(t)
		d.Start(t, "--listen-addr", port, "--advertise-addr", port, "--ui-addr", pages[i], "--tlscert", authority.Path("server.pem"),
			"--tlskey", authority.Path("server.key"))
		if i == 0 {
			d.Docker(t, "swarm", "init")
			continue
		}
		first := managers[0]
		d.Docker(t, "swarm", "join", "--token", first.Docker(t, "swarm", "join-token", "-q", "manager"),
			first.Docker(t, "node", "inspect", "self", "--format", "{{.ManagerStatus.Addr}}"))
	}
	cookie := ""
	ask := func(method, page, path, body string) (*http.Response, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "https://"+page+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Cookie", cookie)
		resp, err := browser.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(path, "/live/") {
			return resp, ""
		}
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp, string(data)
	}
	skep := func(d *harness.Daemon, args ...string) string {
		t.Helper()
		return harness.Run(t, harness.SkepBinary(t), append([]string{"-H", "unix://" + d.Socket()}, args...)...)
	}
	var link struct{ Link string }
	out := skep(managers[0], "--json", "ui", "link", "add", "alice", "--for", "1h")
	if err := json.Unmarshal([]byte(out), &link); err != nil || !strings.HasPrefix(link.Link, "https://"+pages[0]+"/#alice.") {
		t.Fatalf("the link: %s, %v", out, err)
	}
	_, code, _ := strings.Cut(link.Link, "#")
	resp, text := ask("POST", pages[1], "/", "code="+url.QueryEscape(code))
	if resp.StatusCode != http.StatusOK || resp.ProtoMajor != 2 {
		t.Fatalf("the other manager opens the link: %s %s %s", resp.Proto, resp.Status, text)
	}
	cookie, _, _ = strings.Cut(resp.Header.Get("Set-Cookie"), ";")
	for _, page := range pages {
		harness.Eventually(t, 5*time.Second, page+" knows the session", func() error {
			resp, text := ask("GET", page, "/skep/v1/ui/overview", "")
			if resp.StatusCode != http.StatusOK || !strings.Contains(text, "2 managers") {
				return fmt.Errorf("%s %s", resp.Status, text)
			}
			return nil
		})
	}
	live, _ := ask("GET", pages[0], "/skep/v1/ui/live/overview", "")
	defer live.Body.Close()
	ended := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, live.Body) // it is cut off
		close(ended)
	}()
	// The requests to all managers appear in one list.
	changes := skep(managers[0], "audit", "ls", "--all")
	for _, want := range []string{"POST /skep/v1/users ", "open link", "POST /swarm/join"} {
		if !strings.Contains(changes, want) {
			t.Errorf("the merged audit log has no %q:\n%s", want, changes)
		}
	}
	skep(managers[1], "ui", "link", "rm", "alice")
	select {
	case <-ended:
	case <-time.After(3 * time.Second):
		t.Error("3 s after the link was removed, its page is still live")
	}
	for _, page := range pages {
		if resp, text := ask("GET", page, "/skep/v1/ui/overview", ""); resp.StatusCode != http.StatusForbidden ||
			!strings.Contains(text, "Ask an administrator") {
			t.Errorf("%s after the link was removed: %s %s", page, resp.Status, text)
		}
	}
}
