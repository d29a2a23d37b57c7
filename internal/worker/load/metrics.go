package load

import (
	"cmp"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TaskMetrics exports the resource usage of the node's running tasks. It reads the kernel's counters at each scrape.
type TaskMetrics struct {
	running func() []runtime.RunningContainer
	root    string // see reader

	cpu, memory, received, sent *prometheus.Desc
}

// NewTaskMetrics returns the collector for the tasks among some containers.
func NewTaskMetrics(containers runtime.Lister) *TaskMetrics {
	describe := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"stack", "service", "slot", "task_id"}, nil)
	}
	return &TaskMetrics{
		running:  containers.Running,
		cpu:      describe("skep_task_cpu_seconds_total", "CPU time that a task has used."),
		memory:   describe("skep_task_memory_bytes", "Memory that a task uses, without inactive file cache."),
		received: describe("skep_task_network_received_bytes_total", "Bytes that a task has received."),
		sent:     describe("skep_task_network_sent_bytes_total", "Bytes that a task has sent."),
	}
}

// Describe implements prometheus.Collector.
func (m *TaskMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.cpu, m.memory, m.received, m.sent} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m *TaskMetrics) Collect(to chan<- prometheus.Metric) {
	r, seen := newReader(m.root), map[string]bool{}
	for _, c := range m.running() {
		if c.TaskID == "" || seen[c.TaskID] { // a container that was committed from a task has its labels
			continue
		}
		seen[c.TaskID] = true
		now := r.container(c)
		send := func(d *prometheus.Desc, kind prometheus.ValueType, value float64) {
			if metric, err := prometheus.NewConstMetric(d, kind, value, c.Stack, c.Service, slotOf(c), c.TaskID); err == nil && value >= 0 {
				to <- metric
			}
		}
		send(m.cpu, prometheus.CounterValue, float64(now.cpu)/1e9)
		send(m.memory, prometheus.GaugeValue, float64(now.memory))
		send(m.received, prometheus.CounterValue, float64(now.received))
		send(m.sent, prometheus.CounterValue, float64(now.sent))
	}
}

// slotOf returns the slot of a task from the name of its container, SERVICE.SLOT.ID. A global task has its node's ID
// there.
func slotOf(c runtime.RunningContainer) string {
	slot, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(c.Name, "/"), c.Service+"."), ".")
	return cmp.Or(slot, "0")
}
