package ui_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
	"github.com/skep-dev/skep/internal/core/store"
)

// busy answers for nodes: one began 20 minutes ago and used half of four CPUs, the other is silent.
func busy(_ context.Context, _ *store.Snapshot, q load.Query) (*skepv1.LoadResponse, error) {
	hour := new(skepv1.LoadHour)
	for i := range load.Hour {
		cpus := float32(2)
		if i < load.Hour*2/3 {
			cpus = -1
		}
		hour.Cpus, hour.MemoryBytes = append(hour.GetCpus(), cpus), append(hour.GetMemoryBytes(), 1<<30)
		hour.ReceivedBytesPerSecond, hour.SentBytesPerSecond = append(hour.GetReceivedBytesPerSecond(),
			-1), append(hour.GetSentBytesPerSecond(), -1)
	}
	used := &skepv1.LoadFigures{Cpus: 2, MemoryBytes: 1 << 30, ReceivedBytesPerSecond: -1, SentBytesPerSecond: -1}
	four, one := &skepv1.LoadAmounts{Cpus: 4, MemoryBytes: 4 << 30}, &skepv1.LoadAmounts{Cpus: 1}
	disk := &skepv1.DiskSpace{SizeBytes: 100e9, FreeBytes: 25e9}
	answer := &skepv1.LoadResponse{Nodes: []*skepv1.NodeLoad{
		{Id: "n1", Name: `<img src=x onerror=alert(1)>`, Used: used, Hour: hour, Reserved: one, Has: four, Disk: disk},
		{Id: "n2", Name: "n2", Error: "node n2 is down"},
	}}
	if !q.NodesOnly {
		answer.Tasks = []*skepv1.TaskLoad{{Id: "t1", Name: "web.1", Service: "web", Node: "n1", Used: used, Hour: hour, Limit: four}}
		answer.Services = []*skepv1.ServiceLoad{{Id: "s", Name: "web", Used: used, Hour: hour}}
	}
	return answer, nil
}

// incident is a history of four steps. In the second, web was deployed; in the third, one replica ran out of memory.
func incident(context.Context, *store.Snapshot, load.HistoryQuery) (*skepv1.UsageHistory, error) {
	start := time.Now().Add(-4 * time.Minute)
	series := func(name string, memory ...float32) *skepv1.UsageSeries {
		s := usagehistory.NewUsage(4)
		s.Name, s.PeakMemoryBytes, s.Limit = name, memory, &skepv1.LoadAmounts{MemoryBytes: 400}
		return s
	}
	h := &skepv1.UsageHistory{
		Start: timestamppb.New(start), StepSeconds: 60, Steps: 4,
		Nodes:    []*skepv1.UsageSeries{series(`<img src=x onerror=alert(1)>`, -1, 200, 200, 400), series("n2", -1, -1, -1, -1)},
		Replicas: []*skepv1.UsageSeries{series("web.1", -1, 100, 346, 100), series("web.2", -1, 100, 100, 100)},
		Routes:   []*skepv1.RouteSeries{{Name: "web.test", Service: "web", Requests: []float64{-1, 0, 90, 10}, Errors: []float64{-1, 0, 7, 0}}},
		Events:   []*skepv1.Event{{Type: "service-updated", Service: "web", Time: timestamppb.New(start.Add(90 * time.Second))}},
	}
	h.Nodes[1].Error = "node n2 is down"
	for _, r := range h.GetReplicas() {
		r.Service, r.Nodes = "web", []string{"n1"}
	}
	h.Replicas[0].MemoryKills[2], h.Replicas[0].Starts[3] = 1, 2
	return h, nil
}

// TestUsage checks the figures, and that charts have text alternatives.
func TestUsage(t *testing.T) {
	web := service("web", 1)
	b := newBench(t, node("n1"), web, task("t1", web, 1, api.TaskState_RUNNING))
	for page, texts := range map[string][]string{
		"overview":          {"<strong>50%</strong>", "2 of 4 CPUs, 1 reserved", "1 GiB of 4 GiB", `class="sparkline"`},
		"nodes":             {"</svg>75%", "25 GB free", "1 of 4 reserved"},
		"node?name=nothing": {"There is no node nothing"},
		"service?name=web&since=7d": {
			"Memory: the peak is 346 B", `href="load?service=web&amp;since=7d"`, "Data is missing: node n2 is down", "7 days ago",
			"The highest of 2 replicas", "Errors: 7 of 100 requests", "web.test",
			`class="deployed" d="M45 0V40"`, "1 deployment", `class="killed" d="M75 0V8"`, "1 out-of-memory kill", "2 task starts",
		},
		"load?service=web": {"web.1 on ", "web.2 on ", "Memory: the peak is 100 B"},
		"load":             {`<path d="M30 20H90V1H120"/>`, `class="gaps" d="M0 0H30V40H0Z"`, "limit 400 B", "Memory: no data", "&lt;img"},
	} {
		var got string
		for end := time.Now().Add(10 * time.Second); !strings.Contains(got, texts[0]) && time.Now().Before(end); {
			got = b.page(t, page) // it does not wait long for the nodes
		}
		for _, want := range texts {
			if !strings.Contains(got, want) {
				t.Errorf("no %q on the page %s:\n%s", want, page, got)
			}
		}
	}
}
