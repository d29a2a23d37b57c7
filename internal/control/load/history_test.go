package load_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/https/latency"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// historyOf returns the history of n1 or n2, whatever the query selects. It has figures only in its first step.
func historyOf(id string, steps uint32) *skepv1.UsageHistoryAnswer {
	answer := new(skepv1.UsageHistoryAnswer)
	usage := func(service, stack, name string, memory float32) {
		series := usagehistory.NewUsage(steps)
		series.PeakMemoryBytes[0], series.Starts[0] = memory, 1
		subject := &skepv1.UsageSubject{Service: service, Stack: stack, Name: name}
		answer.Usage = append(answer.Usage, &skepv1.UsageHistoryAnswer_Usage{Subject: subject, Series: series})
	}
	route := func(service, name string, requests uint64, each time.Duration) {
		var latencies latency.Histogram
		for range requests {
			latencies.Count(each)
		}
		series := usagehistory.NewRoute(steps)
		series.Requests[0], series.SlowestSeconds[0] = float64(requests), float32(each.Seconds())
		answer.Routes = append(answer.Routes, &skepv1.UsageHistoryAnswer_Route{
			Subject: &skepv1.UsageSubject{Service: service, Name: name}, Series: series, Latencies: latencies[:],
		})
	}
	usage("", "", "", 900)
	if id == "n1" {
		usage("shop_web", "shop", "1", 100)
		usage("shop_web", "shop", "10", 110)
		usage("shop_gone", "shop", "n1", 120)
		usage("blog_web", "blog", "1", 130)
		usage("", "", "mine", 140)
		route("shop_web", "shop.test", 99, 5*time.Millisecond)
		route("blog_web", "blog.test", 1, time.Second)
	} else {
		usage("shop_web", "shop", "1", 300) // it has moved
		usage("shop_web", "shop", "2", 200)
		route("shop_web", "shop.test", 1, 20*time.Second)
	}
	return answer
}

// historiesOf lets some nodes answer.
func historiesOf(answering string) load.Reach {
	return func(_ context.Context, id, handler string) (net.Conn, error) {
		if handler != load.HistoryHandler || !strings.Contains(answering, id) {
			return nil, model.Errorf(model.Unavailable, "%s is silent", id)
		}
		manager, node := net.Pipe()
		go func() {
			defer node.Close()
			data, q := make([]byte, 1<<10), new(skepv1.UsageHistoryQuery) // one write, one read
			if n, err := node.Read(data); err == nil && proto.Unmarshal(data[:n], q) == nil {
				answer, _ := proto.Marshal(historyOf(id, q.GetSteps()))
				_, _ = node.Write(answer)
			}
		}()
		return manager, nil
	}
}

func describeHistory(h *skepv1.UsageHistory) string {
	var parts []string
	for _, r := range h.GetReplicas() {
		parts = append(parts, strings.TrimSpace(fmt.Sprintf("%s %v %v %dx %s",
			r.GetName(), r.GetNodes(), r.GetPeakMemoryBytes()[0], r.GetStarts()[0], r.GetError())))
	}
	for _, r := range h.GetRoutes() {
		parts = append(parts, fmt.Sprintf("%s %v %.3f %v", r.GetName(), r.GetRequests()[:2], r.GetPeriodP95Seconds(), r.GetSlowestSeconds()[0]))
	}
	return strings.Join(parts, ", ")
}

func TestHistory(t *testing.T) {
	t.Parallel()
	const (
		gone  = "shop_gone.host-n1 [host-n1] 120 1x"
		web   = "shop_web.1 [host-n1 host-n2] 300 2x, shop_web.2 [host-n2] 200 1x, shop_web.10 [host-n1] 110 1x, "
		route = "shop.test [100 -1] 0.005 20"
	)
	swarm := newSwarm(t)
	anna := &skepv1.Person{Who: "anna", User: "anna", Role: "viewer", Certificate: "anna"}
	for name, c := range map[string]struct {
		user      *skepv1.Person
		q         load.HistoryQuery
		answering string
		want      string
	}{
		"all": {nil, load.HistoryQuery{}, "n1 n2", "blog_web.1 [host-n1] 130 1x, mine [host-n1] 140 1x, " + gone + ", " + web +
			"blog.test [1 -1] 0.975 1, " + route},
		"with a scope":           {anna, load.HistoryQuery{}, "n1 n2", gone + ", " + web + route},
		"a stack":                {nil, load.HistoryQuery{Stack: "shop"}, "n1 n2", gone + ", " + web + route},
		"a service by its ID":    {anna, load.HistoryQuery{Service: "s1"}, "n1 n2", web + route},
		"a removed service":      {anna, load.HistoryQuery{Service: "shop_gone"}, "n1 n2", gone},
		"a silent node":          {nil, load.HistoryQuery{Node: "n2"}, "n1", "shop_web.2 [host-n2] -1 0x n2 is silent"},
		"another team's service": {anna, load.HistoryQuery{Service: "blog_web"}, "n1 n2", "service blog_web not found"},
		"its ID":                 {anna, load.HistoryQuery{Service: "s2"}, "n1 n2", "service s2 not found"},
		"another team's stack":   {anna, load.HistoryQuery{Stack: "blog"}, "n1 n2", "stack blog not found"},
		"no node":                {nil, load.HistoryQuery{Node: "nothing"}, "n1 n2", "node nothing not found"},
	} {
		ctx := t.Context()
		if c.user != nil {
			ctx = wire.WithPrincipal(ctx, c.user)
		}
		h, err := load.History(ctx, swarm, c.q, historiesOf(c.answering))
		got := describeHistory(h)
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, c.want)
		}
	}
}

func TestHistoryEvents(t *testing.T) {
	t.Parallel()
	event := func(text, kind, service, node string, ago time.Duration) *skepv1.Event {
		at := timestamppb.New(time.Now().Add(-ago))
		return &skepv1.Event{Text: text, Type: kind, Service: service, Node: node, Level: "info", Time: at, Count: 1}
	}
	swarm := replica.NewMemory(newSwarm(t))
	_, err := swarm.Update(t.Context(), func(tx *store.Tx) error {
		return timeline.Note(tx, rand.Reader, []*skepv1.Event{
			event("old", "service-updated", "shop_web", "", 3*time.Hour),
			event("shop", "service-updated", "shop_web", "", time.Minute),
			event("blog", "service-updated", "blog_web", "", time.Minute),
			event("backup", "backup-completed", "shop_web", "", time.Minute),
			event("crash", "task-failed", "shop_web", "host-n1", 9*time.Minute),
			event("crash", "task-failed", "shop_web", "host-n1", time.Minute),
			event("down", "node-down", "", "host-n2", time.Minute),
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	anna := wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "anna", User: "anna", Role: "viewer", Certificate: "anna"})
	want := func(ctx context.Context, q load.HistoryQuery, want string) {
		t.Helper()
		q.Since = time.Now().Add(-time.Hour)
		h, err := load.History(ctx, swarm.View(), q, historiesOf("n1 n2"))
		var texts []string
		for _, e := range h.GetEvents() {
			texts = append(texts, e.GetText())
		}
		if got := strings.Join(texts, " "); got != want || err != nil {
			t.Errorf("%+v: %q, want %q: %v", q, got, want, err)
		}
	}
	want(t.Context(), load.HistoryQuery{}, "shop blog crash down")
	want(anna, load.HistoryQuery{}, "shop crash down")
	want(t.Context(), load.HistoryQuery{Service: "blog_web"}, "blog down")
	want(t.Context(), load.HistoryQuery{Node: "n2"}, "shop down")
	want(t.Context(), load.HistoryQuery{Until: time.Now().Add(-time.Minute * 5)}, "crash")
	want(t.Context(), load.HistoryQuery{Until: time.Now().Add(-time.Minute * 30)}, "")
}
