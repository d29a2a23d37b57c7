package health

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// killNotice is how long status notes that a task was killed for lack of memory.
const killNotice = 24 * time.Hour

// memoryNotes counts the recent kills of each service's tasks for lack of memory.
func memoryNotes(e *evaluation) []*skepv1.Problem {
	var killed Groups
	for _, k := range timeline.MemoryKillsSince(e.State, e.now.Add(-killNotice)) {
		if e.serviceNamed(k.Service) == nil || e.lasted(k.Last, killNotice) {
			continue
		}
		count := "1 task was killed,"
		if k.Count > 1 {
			count = fmt.Sprintf("%d tasks were killed, the last", k.Count)
		}
		killed.Add(fmt.Sprintf("%s at %s: %s", count, k.Last.UTC().Format(time.RFC3339), k.Cause), k.Service, k.Last)
	}
	return killed.Problems(Type{Code: problemcode.TaskOutOfMemory, Kind: OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep events " + names[0]}
	})
}
