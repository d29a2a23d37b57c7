package https

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/platform/process"
)

const incidentStack = `
services:
  web:
    image: IMAGE
    command: [site]
    hostname: web
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 1s}
      labels: {skep.https: wiki.test}
      resources: {limits: {memory: 64M}}
  admin:
    image: IMAGE
    command: [site]
    environment: {BROKEN: "1"}
    deploy:
      update_config: {monitor: 1s}
      labels: {skep.https: admin.wiki.test}
`

// historyOf summarizes `skep --json top SERVICE --since 1h`.
func (w wiki) historyOf(t *testing.T, service string) string {
	t.Helper()
	out, err := w.Skep(t, "", "--json", "top", service, "--since", "1h")
	var history struct {
		Replicas []struct {
			Name, Error string
			Memory      []float64 `json:"peak_memory_bytes"`
			Kills       []float64 `json:"memory_kills"`
			Starts      []float64
		}
		Routes []struct {
			Name             string
			Requests, Errors []float64
			Slowest          []float64 `json:"slowest_seconds"`
		}
	}
	if err != nil || json.Unmarshal([]byte(out), &history) != nil {
		t.Fatalf("%v: %s", err, out)
	}
	total := func(series []float64) (sum float64) {
		for _, x := range series {
			sum += max(x, 0)
		}
		return sum
	}
	var text strings.Builder
	for _, r := range history.Replicas {
		fmt.Fprintf(&text, "%s starts=%g kills=%g memory=%t %s\n", r.Name, total(r.Starts), total(r.Kills), total(r.Memory) > 0, r.Error)
	}
	for _, r := range history.Routes {
		fmt.Fprintf(&text, "%s requests=%g errors=%g slow=%t\n", r.Name, total(r.Requests), total(r.Errors), total(r.Slowest) >= 1)
	}
	return text.String()
}

// TestHistory finds an incident in `skep top --since` after the task and its daemon have been restarted.
func TestHistory(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	w := wiki{Project: s.NewProject(t, "wiki", incidentStack), lan: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1")}
	want := func(service, text string) {
		t.Helper()
		harness.Eventually(t, time.Minute, "the history of "+service, func() error { return harness.Contains(w.historyOf(t, service), text) })
	}
	w.Must(t, "", harness.DeployAndWait)
	for _, node := range []string{"m1", "w1"} {
		w.want(t, node, "https://wiki.test/?delay=1s", "200 web")
		w.want(t, node, "https://admin.wiki.test/", "500")
	}
	want("wiki_admin", "admin.wiki.test requests=2 errors=2 slow=false")
	want("wiki_web", "wiki_web.1 starts=1 kills=0 memory=true")
	if out, err := w.Skep(t, "", "exec", "wiki_web", "busybox", "dd", "if=/dev/zero", "of=/dev/null", "bs=500M", "count=1"); err == nil {
		t.Fatalf("the command has stayed within the memory limit: %s", out)
	}
	want("wiki_web", "kills=1")
	w.Must(t, "", "restart wiki_web")
	const incident = "wiki_web.1 starts=2 kills=1 memory=true \nwiki.test requests=2 errors=0 slow=true"
	want("wiki_web", incident)

	daemon, err := process.Find(s.Node(t, "w1").PID)
	if err != nil {
		t.Fatal(err)
	}
	if err := daemon.Stop(t.Context(), time.Minute); err != nil {
		t.Fatal(err)
	}
	want("wiki_web", "wiki_web.1 starts=0 kills=0 memory=false node w1")
	s.Dev(t, "start", "w1")
	s.Refresh(t)
	want("wiki_web", "kills=1 memory=true \nwiki.test requests=2 errors=0 slow=true")
	w.Must(t, "", "top --since 7d", "OOM KILLS", "admin.wiki.test", "Service wiki_web updated: restart forced")
}
