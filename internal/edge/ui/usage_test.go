package ui_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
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

// TestUsage checks the figures, and that charts have text alternatives.
func TestUsage(t *testing.T) {
	web := service("web", 1)
	b := newBench(t, node("n1"), web, task("t1", web, 1, api.TaskState_RUNNING))
	for page, texts := range map[string][]string{
		"overview":          {"<strong>50%</strong>", "2 of 4 CPUs, 1 reserved", "1 GiB of 4 GiB", `class="sparkline"`},
		"nodes":             {"</svg>75%", "25 GB free", "1 of 4 reserved"},
		"node?name=nothing": {"There is no node nothing"},
		"service?name=web":  {`href="load?service=web"`, "Data is missing: node n2 is down"},
		"load?service=web":  {"web.1 on n1"},
		"load": {
			"CPU in the last 60 minutes: average 2, highest 2", "of 4, 1 reserved", `<path d="M80 20H81L82 20`, `L120 20V40H80Z"/>`,
			`<path class="reserved" d="M0 29.5h120"/>`, "&lt;img",
		},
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
