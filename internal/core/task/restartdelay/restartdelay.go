// Package restartdelay lengthens the restart delay of a slot whose tasks keep crashing. It keeps no state: core/task/orch
// stores the number of crashes on each replacement, where it outlives the leader and the task history.
package restartdelay

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

const (
	// Label marks a task whose predecessors have crashed quickly. The value is CRASHES,NODE,BOOT: their number, and the ID
	// and the BootLabel of the last one's node.
	Label = "skep.quick-crashes"
	// BootLabel is the engine label with the ID of the host's current boot.
	BootLabel = "skep.boot"
)

const (
	// Stable is how long a task must run for its crash not to be a quick one.
	Stable = time.Minute
	// firstDoubling is the number of quick crashes after which the delay first doubles.
	firstDoubling = 3
	maxDelay      = time.Minute
)

// Grows reports whether the restart delay of a service grows with its crashes.
func Grows(spec *api.ServiceSpec) bool {
	return workload.HasDefaults(spec.GetAnnotations()) && spec.GetTask().GetRestart().GetDelay() == nil && !workload.RunsToCompletion(spec)
}

// Crashes is a series of quick crashes in one slot. The zero value has none.
type Crashes struct {
	count      int
	node, boot string
}

// Before returns the series that a task's predecessors had left when it was created.
func Before(t *api.Task) Crashes {
	text, place, _ := strings.Cut(t.GetAnnotations().GetLabels()[Label], ",")
	if text == "" {
		return Crashes{}
	}
	count, _ := strconv.Atoi(text) // zero if it is malformed
	node, boot, _ := strings.Cut(place, ",")
	return Crashes{count, node, boot}
}

// Current is like Before, but returns no crashes if their node has rebooted since. node returns nil for an unknown ID.
func Current(t *api.Task, node func(id string) *api.Node) Crashes {
	c := Before(t)
	if boot := bootOf(node(c.node)); boot != "" && boot != c.boot {
		return Crashes{}
	}
	return c
}

func bootOf(n *api.Node) string { return n.GetDescription().GetEngine().GetLabels()[BootLabel] }

// Add returns the series after another crash on a node.
func (c Crashes) Add(n *api.Node) Crashes { return Crashes{c.count + 1, n.GetId(), bootOf(n)} }

// String returns the value for Label.
func (c Crashes) String() string { return fmt.Sprintf("%d,%s,%s", c.count, c.node, c.boot) }

// Extra returns what the series adds to model.DefaultRestartDelay.
func (c Crashes) Extra() time.Duration {
	delay := model.DefaultRestartDelay
	for n := firstDoubling; n <= c.count && delay < maxDelay; n++ {
		delay *= 2
	}
	return min(delay, maxDelay) - model.DefaultRestartDelay
}
