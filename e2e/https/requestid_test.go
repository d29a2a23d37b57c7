package https

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// requestID finds a failed request by the ID in its response. Its router and its task are on different nodes.
func (s *routerSwarm) requestID(t *testing.T) {
	transport := s.clients.transport(1)
	defer transport.CloseIdleConnections()
	fail := func(host string) string {
		response, err := (&http.Client{Transport: transport}).Get("https://" + host + "/fail")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		return response.Header.Get("X-Request-Id")
	}
	foreign, id := fail("rpc.test"), fail("web.test")
	both := regexp.MustCompile(fmt.Sprintf(`^shop_web\.1@m1 \| request %s failed: out of stock\n`+
		`shop_web@w1 \| \S+ GET web\.test/fail HTTP/1\.1 409 0B \S+ shop_web\.1\S* id=%[1]s\n$`, id))
	harness.Eventually(t, 20*time.Second, "one command prints the task's line and the router's", func() error {
		out, err := s.Skep(t, "m1", "logs", "--request", id, "shop")
		if err != nil || !both.MatchString(out) {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	out, err := s.Skep(t, "m1", "--json", "logs", "--request", id, "shop_web")
	if err != nil || strings.Count(out, `"requestId":"`+id+`"`) != 1 || strings.Count(out, "\n") != 2 {
		t.Errorf("as JSON: %v\n%s", err, out)
	}

	dir := t.TempDir()
	file := filepath.Join(dir, "ben.dockercontext")
	if out, err := s.Skep(t, "m1", "user", "add", "ben", "--role", "viewer", "--stack", "shop", "-o", file); err != nil {
		t.Fatal(out, err)
	}
	harness.Run(t, "docker", "--config", dir, "context", "import", "ben", file)
	asViewer := func(args ...string) string {
		out, _ := harness.Try(t, time.Minute, harness.SkepBinary(t), append([]string{
			"dev", "exec", "--name", s.Name, "w1", "--", "env", "-u", "DOCKER_HOST", "NO_PROXY=*", "DOCKER_CONFIG=" + dir, "DOCKER_CONTEXT=ben",
			harness.SkepBinary(t), "logs", "--request",
		}, args...)...)
		return out
	}
	if out := asViewer(id, "shop"); !both.MatchString(out) {
		t.Errorf("a viewer of the stack reads:\n%s", out)
	}
	if out := asViewer(foreign, "shop", "m1", "w1") + asViewer(foreign, "rpc"); strings.Contains(out, foreign) {
		t.Errorf("a viewer of the stack finds the request of another service:\n%s", out)
	}
}
