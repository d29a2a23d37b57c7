package ui

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// usageEvery is how often nodes take a sample. Large swarms are asked less often: each node adds usagePerNode.
	usageEvery, usagePerNode = 10 * time.Second, 250 * time.Millisecond
	// maxHistories is the number of tasks up to which lists of services show the last hour, and not only the last sample.
	maxHistories = 300
)

// usage is the resource usage that the nodes have reported.
type usage struct{ result[*skepv1.LoadResponse] }

func (v *view) fetchUsage(q load.Query, every time.Duration) usage {
	whole := v.s.Whole()
	return usage{remote[*skepv1.LoadResponse]{
		Key: fmt.Sprint("usage ", q), Every: every, Wait: briefly,
		Fetch: func(ctx context.Context, _ *caller) (*skepv1.LoadResponse, error) {
			return v.ui.cfg.Load(ctx, whole, q)
		},
	}.get(v)}
}

func (v *view) everyNode() time.Duration {
	return max(usageEvery, time.Duration(len(v.overview.GetNodes()))*usagePerNode)
}

// usage returns the usage of all nodes and services.
func (v *view) usage() usage {
	return v.fetchUsage(load.Query{Hour: v.s.Len(model.Tasks) <= maxHistories}, v.everyNode())
}

// usageOf returns the usage of one service or node.
func (v *view) usageOf(q load.Query) usage { return v.fetchUsage(q, usageEvery) }

// meter shows a share as a bar and in percent.
func meter(used, of float64) cell {
	if used < 0 || of <= 0 {
		return cell{none()}
	}
	return cell{{Kind: "meter", Percent: int(math.Round(100 * min(used/of, 1)))}}
}

// figure formats a sample, which is unknown if it is negative.
func figure(n float32, format func(float64) string) span {
	if n < 0 {
		return none()
	}
	return text(format(float64(n)))
}

func (u usage) ofNode(id string) *skepv1.NodeLoad {
	if i := slices.IndexFunc(u.Value.GetNodes(), func(n *skepv1.NodeLoad) bool { return n.GetId() == id }); i >= 0 {
		return u.Value.GetNodes()[i]
	}
	return nil
}

// node returns the cells for a node's CPU, memory and disk, with their amounts if they are detailed.
func (u usage) node(id string, detailed bool) []cell {
	n := u.ofNode(id)
	if n.GetUsed() == nil {
		return []cell{{none()}, {none()}, {none()}}
	}
	size, free := float64(n.GetDisk().GetSizeBytes()), float64(n.GetDisk().GetFreeBytes())
	cells := []cell{
		meter(float64(n.GetUsed().GetCpus()), n.GetHas().GetCpus()), meter(float64(n.GetUsed().GetMemoryBytes()), n.GetHas().GetMemoryBytes()),
		meter(size-free, size),
	}
	if !detailed {
		return cells
	}
	cells[0] = append(cells[0], detail(text(cpuText(n.GetReserved().GetCpus())+" of "+cpuText(n.GetHas().GetCpus())+" reserved")))
	memory := memoryText(n.GetReserved().GetMemoryBytes()) + " of " + memoryText(n.GetHas().GetMemoryBytes())
	cells[1] = append(cells[1], detail(text(memory+" reserved")))
	if size > 0 {
		cells[2] = append(cells[2], detail(text(sizeText(free)+" free")))
	}
	return cells
}

// task returns the cells for a task's CPU and memory.
func (u usage) task(id string) []cell {
	for _, t := range u.Value.GetTasks() {
		if t.GetId() == id && t.GetUsed() != nil {
			return []cell{{figure(t.GetUsed().GetCpus(), cpuText)}, {figure(t.GetUsed().GetMemoryBytes(), memoryText)}}
		}
	}
	return []cell{{none()}, {none()}}
}

// sum adds up the known samples of a service's tasks. It is negative without any.
func (u usage) sum(service string, of func(*skepv1.LoadFigures) float32) float32 {
	sum := float32(-1)
	for _, t := range u.Value.GetTasks() {
		if t.GetService() == service && t.GetUsed() != nil && of(t.GetUsed()) >= 0 {
			sum = max(sum, 0) + of(t.GetUsed())
		}
	}
	return sum
}

func (u usage) serviceMemory(name string) cell {
	return cell{figure(u.sum(name, (*skepv1.LoadFigures).GetMemoryBytes), memoryText)}
}

// serviceCPU shows the CPUs that a service uses, after a sparkline if its history is known.
func (u usage) serviceCPU(name string) cell {
	now := u.sum(name, (*skepv1.LoadFigures).GetCpus)
	for _, s := range u.Value.GetServices() {
		if s.GetName() == name && now >= 0 {
			return cell{sparkline(s.GetHour().GetCpus()), figure(now, cpuText)}
		}
	}
	return cell{figure(now, cpuText)}
}

// tiles returns the CPU and memory usage of all nodes that have reported it.
func (u usage) tiles() []tile {
	one := func(name, unit string, used func(*skepv1.LoadFigures) float32, of func(*skepv1.LoadAmounts) float64,
		format func(float64) string,
	) tile {
		var sum, has, reserved float64
		for _, n := range u.Value.GetNodes() {
			if n.GetUsed() != nil && used(n.GetUsed()) >= 0 {
				sum, has, reserved = sum+float64(used(n.GetUsed())), has+of(n.GetHas()), reserved+of(n.GetReserved())
			}
		}
		t := tile{Name: name, Href: "load", Value: none().Text, Note: "No data yet"}
		if has > 0 {
			t.Value = fmt.Sprintf("%.0f%%", 100*min(sum/has, 1))
			t.Note = fmt.Sprintf("%s of %s%s, %s reserved", format(sum), format(has), unit, format(reserved))
		}
		return t
	}
	return []tile{
		one("CPU", " CPUs", (*skepv1.LoadFigures).GetCpus, (*skepv1.LoadAmounts).GetCpus, cpuText),
		one("Memory", "", (*skepv1.LoadFigures).GetMemoryBytes, (*skepv1.LoadAmounts).GetMemoryBytes, memoryText),
	}
}
