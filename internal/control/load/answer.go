package load

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// response merges the nodes' responses.
func (a *asking) response(answers []*skepv1.LoadAnswer, failures []error) *skepv1.LoadResponse {
	out := new(skepv1.LoadResponse)
	sums := map[string]*skepv1.ServiceLoad{}
	for i, n := range a.nodes {
		node := &skepv1.NodeLoad{
			Id: n.GetId(), Name: model.NodeName(n), Reserved: reservedOn(a.state, n), Has: amounts(n.GetDescription().GetResources()),
		}
		out.Nodes = append(out.Nodes, node)
		if failures[i] != nil {
			node.Error = failures[i].Error()
			continue
		}
		node.Used, node.Hour, node.Disk = newest(answers[i].GetNode()), a.kept(answers[i].GetNode()), answers[i].GetDisk()
		for _, c := range answers[i].GetContainers() {
			if task := a.task(c, node.GetName()); task != nil {
				out.Tasks = append(out.Tasks, task)
			}
			a.addUp(sums, c)
		}
	}
	slices.SortStableFunc(out.Tasks, func(x, y *skepv1.TaskLoad) int {
		return cmp.Or(cmp.Compare(y.GetUsed().GetCpus(), x.GetUsed().GetCpus()), cmp.Compare(x.GetName(), y.GetName()))
	})
	for _, s := range sums {
		s.Used = newest(s.GetHour())
		out.Services = append(out.Services, s)
	}
	slices.SortFunc(out.Services, func(x, y *skepv1.ServiceLoad) int { return cmp.Compare(x.GetName(), y.GetName()) })
	return out
}

// task returns the metrics of a container, or nil if it is not running or the user may not see it.
func (a *asking) task(c *skepv1.ContainerLoad, node string) *skepv1.TaskLoad {
	if !c.GetRunning() {
		return nil
	}
	out := &skepv1.TaskLoad{Name: c.GetName(), Node: node, Used: newest(c.GetHour()), Hour: a.kept(c.GetHour())}
	if c.GetTaskId() == "" {
		if !a.others {
			return nil
		}
		return out
	}
	t := a.state.Task(c.GetTaskId())
	if t == nil || a.services != nil && !a.services[t.GetServiceId()] {
		return nil
	}
	out.Id, out.Name, out.Service = t.GetId(), strings.TrimSuffix(model.TaskName(t), "."+t.GetId()), t.GetServiceAnnotations().GetName()
	out.Reserved, out.Limit = amounts(t.GetSpec().GetResources().GetReservations()), amounts(t.GetSpec().GetResources().GetLimits())
	return out
}

// addUp adds a container's one-hour series to that of its service.
func (a *asking) addUp(sums map[string]*skepv1.ServiceLoad, c *skepv1.ContainerLoad) {
	service := a.state.Service(c.GetServiceId())
	if !a.hour || service == nil || a.services != nil && !a.services[service.GetId()] {
		return
	}
	sum := sums[service.GetId()]
	if sum == nil {
		sum = &skepv1.ServiceLoad{Id: service.GetId(), Name: service.GetSpec().GetAnnotations().GetName(), Hour: new(skepv1.LoadHour)}
		sum.Reserved, sum.Limit = a.wanted(service)
		sums[service.GetId()] = sum
	}
	h, more := sum.GetHour(), c.GetHour()
	h.Cpus, h.MemoryBytes = plus(h.GetCpus(), more.GetCpus()), plus(h.GetMemoryBytes(), more.GetMemoryBytes())
	h.ReceivedBytesPerSecond = plus(h.GetReceivedBytesPerSecond(), more.GetReceivedBytesPerSecond())
	h.SentBytesPerSecond = plus(h.GetSentBytesPerSecond(), more.GetSentBytesPerSecond())
}

// plus adds two series. A negative sample means unknown; a sum is unknown only if all its samples are.
func plus(sum, more []float32) []float32 {
	if len(sum) < len(more) {
		return slices.Clone(more)
	}
	for i, x := range more {
		switch {
		case x < 0:
		case sum[i] < 0:
			sum[i] = x
		default:
			sum[i] += x
		}
	}
	return sum
}

// kept returns h if the query asked for the one-hour series, and otherwise nil.
func (a *asking) kept(h *skepv1.LoadHour) *skepv1.LoadHour {
	if !a.hour {
		return nil
	}
	return h
}

// newest returns the latest sample, or nil if all its values are unknown.
func newest(h *skepv1.LoadHour) *skepv1.LoadFigures {
	last := func(list []float32) float32 {
		if len(list) == 0 {
			return -1
		}
		return list[len(list)-1]
	}
	f := &skepv1.LoadFigures{
		Cpus: last(h.GetCpus()), MemoryBytes: last(h.GetMemoryBytes()),
		ReceivedBytesPerSecond: last(h.GetReceivedBytesPerSecond()), SentBytesPerSecond: last(h.GetSentBytesPerSecond()),
	}
	if f.GetCpus() < 0 && f.GetMemoryBytes() < 0 && f.GetReceivedBytesPerSecond() < 0 {
		return nil
	}
	return f
}

func amounts(r *api.Resources) *skepv1.LoadAmounts {
	return &skepv1.LoadAmounts{Cpus: float64(r.GetNanoCpus()) / 1e9, MemoryBytes: float64(r.GetMemoryBytes())}
}

// reservedOn sums the reservations of all tasks on a node, including those outside the user's scope: a node's
// free capacity is the same for every user.
func reservedOn(s *store.Snapshot, n *api.Node) *skepv1.LoadAmounts {
	sum := new(skepv1.LoadAmounts)
	for t := range s.Whole().TasksByNode(n.GetId()) {
		if model.HoldsResources(t) {
			add(sum, amounts(t.GetSpec().GetResources().GetReservations()))
		}
	}
	return sum
}

// wanted sums the reservations and the limits of a service's tasks. If any task is unlimited, so is the sum.
func (a *asking) wanted(service *api.Service) (reserved, limit *skepv1.LoadAmounts) {
	reserved, limit = new(skepv1.LoadAmounts), new(skepv1.LoadAmounts)
	noCPU, noMemory := false, false
	for t := range a.state.TasksByService(service.GetId()) {
		if !model.HoldsResources(t) {
			continue
		}
		add(reserved, amounts(t.GetSpec().GetResources().GetReservations()))
		most := amounts(t.GetSpec().GetResources().GetLimits())
		noCPU, noMemory = noCPU || most.GetCpus() == 0, noMemory || most.GetMemoryBytes() == 0
		add(limit, most)
	}
	if noCPU {
		limit.Cpus = 0
	}
	if noMemory {
		limit.MemoryBytes = 0
	}
	return reserved, limit
}

func add(sum, more *skepv1.LoadAmounts) {
	sum.Cpus += more.GetCpus()
	sum.MemoryBytes += more.GetMemoryBytes()
}
