package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// MemoryKills are the tasks of one service that the kernel has killed for lack of memory, with one cause.
type MemoryKills struct {
	Service string
	// OfNode is set if a node ran out of memory, and not the task's limit.
	OfNode bool
	Count  uint32
	// Last is the time of the last kill. Cause describes that kill and the next step.
	Last  time.Time
	Cause string
}

// MemoryKillsSince returns the kills in a snapshot's scope since a time, the most recent first. The count includes all
// repeats of an event, even those before that time.
func MemoryKillsSince(s *store.Snapshot, since time.Time) (list []MemoryKills) {
	for _, e := range List(s, Query{Type: taskFailed, Since: since, contains: "out of memory"}) {
		shortage := e.GetShortage()
		if shortage == nil {
			continue
		}
		cause := lifecycle.OutOfMemory(shortage.GetLimit(), shortage.GetOfNode())
		kills := MemoryKills{Service: e.GetService(), OfNode: shortage.GetOfNode(), Last: e.GetTime().AsTime()}
		i := slices.IndexFunc(list, func(k MemoryKills) bool { return k.Service == kills.Service && k.OfNode == kills.OfNode })
		if i < 0 {
			kills.Cause = cause + ". Raise the limit, or reduce what the service uses"
			if kills.OfNode {
				kills.Cause = strings.Replace(cause, "the node", cmp.Or(e.GetNode(), "several nodes"), 1) + HeldBy(s, e.GetMemoryHolders()) +
					". Give the largest services a memory limit, or add memory"
			}
			i, list = len(list), append(list, kills)
		}
		list[i].Count += e.GetCount()
	}
	return list
}

// HeldBy continues the description of a node's shortage with the services that held the most memory. It omits those
// outside the snapshot's scope, and returns "" if none is left.
func HeldBy(s *store.Snapshot, holders []*skepv1.MemoryHolder) string {
	var names []string
	for _, h := range holders {
		if service := s.Service(h.GetServiceId()); service != nil {
			names = append(names, fmt.Sprintf("%s (%s)", model.NameOf(service), units.BytesSize(float64(h.GetBytes()))))
		}
	}
	switch {
	case len(names) == 0:
		return ""
	case s.Scoped():
		return "; of the services that you can see, the most was held by " + strings.Join(names, ", ")
	}
	return "; the most was held by " + strings.Join(names, ", ")
}

// nameHolders adds the holders of memory in a snapshot's scope to the text of an event, and removes the others.
func nameHolders(s *store.Snapshot, e *skepv1.Event) {
	isHidden := func(h *skepv1.MemoryHolder) bool { return s.Service(h.GetServiceId()) == nil }
	e.MemoryHolders = slices.DeleteFunc(e.GetMemoryHolders(), isHidden)
	e.Text += HeldBy(s, e.GetMemoryHolders())
}

// shortageOf returns which memory has run out for a task, or nil.
func shortageOf(r reason.Reason) *skepv1.MemoryShortage {
	if !r.Has(reason.OutOfMemory) {
		return nil
	}
	return &skepv1.MemoryShortage{Limit: r.MemoryLimit, OfNode: r.Has(reason.NodeOutOfMemory)}
}
