package ui

import (
	"context"
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// slowStack has a job that takes a while between two services. Its arguments are an image and a node.
const slowStack = `x-common: &common
  image: %[1]s
  deploy: {placement: {constraints: [node.hostname==%[2]s]}}
services:
  db: *common
  migrate:
    image: %[1]s
    command: [exit, "0", 6s]
    deploy: {mode: replicated-job, placement: {constraints: [node.hostname==%[2]s]}}
    depends_on: [db]
  web:
    <<: *common
    depends_on: {migrate: {condition: service_completed_successfully}}
`

// TestUIDeployment kills the manager whose web UI started a deployment, while that waits for a job.
func TestUIDeployment(t *testing.T) {
	s := harness.NewSwarm(t, 3, 0)
	s.LoadImages(t)
	managers := []string{"m1", "m2", "m3"}
	for _, stack := range []string{"follower", "leader"} {
		t.Run(stack, func(t *testing.T) {
			leader, err := s.Leader(t, "m1")
			if err != nil {
				t.Fatal(err)
			}
			followers := slices.DeleteFunc(slices.Clone(managers), func(m string) bool { return m == leader })
			victim, survivor := followers[0], followers[1]
			if stack == "leader" {
				victim = leader
			}
			form := url.Values{"action": {"deploy"}, "name": {stack}, "file": {fmt.Sprintf(slowStack, testimage.V1, survivor)}}
			page := postDeployForm(t, s.Node(t, victim).Socket, "plan", form, http.StatusOK)
			seen := regexp.MustCompile(`name="seen" value="([^"]+)"`).FindStringSubmatch(page)
			if seen == nil {
				t.Fatalf("the plan cannot be applied:\n%s", page)
			}
			form.Set("seen", html.UnescapeString(seen[1]))
			postDeployForm(t, s.Node(t, victim).Socket, "apply", form, http.StatusSeeOther)
			harness.Eventually(t, time.Minute, "the job runs", func() error {
				out, _ := s.TryDocker(t, time.Minute, survivor, "service", "ps", "--format", "{{.CurrentState}}", stack+"_migrate")
				return harness.Contains(out, "Running")
			})
			s.WantRefused(t, survivor, stack+"_web", "service", "inspect", stack+"_web")
			s.Dev(t, "kill", victim)
			s.WantRunning(t, survivor, stack+"_web", 1, 2*time.Minute)
			s.Dev(t, "start", victim)
			s.WantManagers(t, 3, managers)
			s.WantProblem(t, survivor, time.Minute)
			if tasks, err := s.Tasks(t, survivor, stack+"_migrate"); err != nil || len(tasks) != 1 {
				t.Errorf("the job did not run exactly once: %+v, %v", tasks, err)
			}
			// The restarted manager searches the audit logs of the others too.
			harness.Eventually(t, 30*time.Second, "the audit log has the creation of web", func() error {
				_, found := callSocket(t, s.Node(t, victim).Socket, http.MethodGet, "changes?outcome=done&text=created+service+"+stack+"_web", "")
				if strings.Count(found, `"seq"`) != 1 {
					return harness.Unexpected(found, nil)
				}
				return nil
			})
		})
	}
}

// postDeployForm posts a form of the web UI to a socket, and returns the page.
func postDeployForm(t *testing.T, socket, path string, form url.Values, want int) string {
	t.Helper()
	status, page := callSocket(t, socket, http.MethodPost, "ui/"+path, form.Encode())
	if status != want {
		t.Fatalf("%s: status %d\n%s", path, status, page)
	}
	return page
}

// callSocket sends a request for a path below /skep/v1, and follows no redirect.
func callSocket(t *testing.T, socket, method, path, form string) (status int, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://skep/skep/v1/"+path, strings.NewReader(form))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	resp, err := transport.RoundTrip(req)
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
