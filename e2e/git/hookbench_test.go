package git

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// TestBenchPush measures one-line changes of examples/webapp, from the end of git push until only new replicas respond.
func TestBenchPush(t *testing.T) {
	if os.Getenv("SKEP_BENCH") == "" {
		t.Skip("set SKEP_BENCH=1")
	}
	const rounds, home = 5, "https://webapp.localhost/"
	w := harness.NewSwarm(t, 1, 0).NewWebApp(t)
	g := newGiteaForge(t, newForge(t, w.Example, w.Visitor))
	g.push(t, "First")
	g.Sh(t, strings.Replace(g.Commands(t, "examples/webapp/README.md", "Deploying"), "skep deploy",
		"skep allow builds --stack webapp; skep git add webapp "+g.source, 1))
	g.addHook(t, g.Sh(t, "skep ui serve --hooks-only "+hookHost+"; skep git hook webapp"))
	deliveries := g.observeHooks(t)
	w.WantPage(t, home, `"release":"1"`)
	figures := map[string][]time.Duration{}
	for round := range rounds {
		change := func(release string) { g.Sh(t, `sed -i 's/^RELEASE = .*/RELEASE = "`+release+`"/' app.py`) }
		change(fmt.Sprint("alone", round))
		began := time.Now()
		g.Sh(t, "docker build --quiet .")
		build := time.Since(began)

		release := strconv.Itoa(round + 2)
		change(release)
		commit, pushed := g.push(t, "Release "+release)
		served := lastOtherResponse(t, w.Client(t), home, `"release":"`+release+`"`).Sub(pushed)
		d := g.awaitVerdict(t, "webapp", commit, skepv1.DeploymentSummary_DEPLOYED)
		delivered := <-deliveries
		events := g.containerEvents(t, pushed)
		starts := events.between("webapp_web", "start", "health_status: healthy")
		migration := events.between("webapp_migrate", "start", "die")
		for name, value := range map[string]time.Duration{
			"push to the start of the deployment": d.GetStarted().AsTime().Sub(pushed), "push to all replicas": served,
			"push to Gitea's request": delivered.Sub(pushed), "request to the start of the deployment": d.GetStarted().AsTime().Sub(delivered),
			"push to the first container": events[0].after,
			"build alone":                 build, "starts of the replicas": starts, "migration": migration,
			"above the build and the starts": served - build - starts, "above those and the migration": served - build - starts - migration,
		} {
			figures[name] = append(figures[name], value)
		}
	}
	g.Sh(t, "skep deployments webapp last")
	for name, values := range figures {
		slices.Sort(values)
		t.Logf("%s: median %.2f s, from %.2f to %.2f", name, values[rounds/2].Seconds(), values[0].Seconds(), values[rounds-1].Seconds())
	}
}

// observeHooks adds a second webhook, and returns the times of its requests.
func (g *giteaForge) observeHooks(t *testing.T) <-chan time.Time {
	t.Helper()
	times := make(chan time.Time, 100)
	server := g.Listen(t, func(http.ResponseWriter, *http.Request) { times <- time.Now() })
	server.Start()
	g.registerHook(t, server.URL)
	return times
}

// lastOtherResponse returns when a page last lacked a text, once it has had it for three seconds.
func lastOtherResponse(t *testing.T, client *http.Client, url, text string) time.Time {
	t.Helper()
	last := time.Now()
	for began := last; time.Since(last) < 3*time.Second; time.Sleep(50 * time.Millisecond) {
		page, err := harness.Body(client.Get(url))
		if err != nil || time.Since(began) > 3*time.Minute {
			t.Fatalf("got %q, %v", page, err)
		}
		if !strings.Contains(page, text) {
			last = time.Now()
		}
	}
	return last
}

// containerEvent is an event of a task's container.
type containerEvent struct {
	after                      time.Duration
	service, container, action string
}

type containerEvents []containerEvent

// containerEvents logs and returns the events since a time.
func (f *forge) containerEvents(t *testing.T, since time.Time) (events containerEvents) {
	t.Helper()
	out, err := harness.Try(t, time.Minute, "docker", "--host", "unix://"+f.Node(t, "m1").Socket, "events", "--filter", "type=container",
		"--since", since.Format(time.RFC3339Nano), "--until", time.Now().Format(time.RFC3339Nano),
		"--format", `{{.TimeNano}} {{index .Actor.Attributes "com.docker.swarm.service.name"}} {{.Actor.ID}} {{.Action}}`)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(out) {
		fields := strings.SplitN(strings.TrimSpace(line), " ", 4)
		if nanoseconds, err := strconv.ParseInt(fields[0], 10, 64); err == nil && !strings.HasPrefix(fields[3], "exec_") {
			e := containerEvent{time.Unix(0, nanoseconds).Sub(since), fields[1], fields[2], fields[3]}
			t.Logf("%6.2f s  %s %.6s %s", e.after.Seconds(), e.service, e.container, e.action)
			events = append(events, e)
		}
	}
	return events
}

// between sums the times between two events of the containers of a service.
func (events containerEvents) between(service, from, to string) (sum time.Duration) {
	began := map[string]time.Duration{}
	for _, e := range events {
		if at, hasBegun := began[e.container]; hasBegun && e.action == to {
			sum += e.after - at
		} else if e.service == service && e.action == from {
			began[e.container] = e.after
		}
	}
	return sum
}
