package notify

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
)

// nodeMemoryCode is the code of a kill because a node ran out of memory. One at a task's limit has that of its note.
const nodeMemoryCode = "node-out-of-memory"

func isMemoryKill(a *skepv1.Announcement) bool {
	return a.GetCode() == nodeMemoryCode || a.GetCode() == problemcode.TaskOutOfMemory
}

// MemoryKills returns a finding for the last kill of each service's tasks for lack of memory, with each cause.
// The snapshot is as for Findings.
func MemoryKills(s *store.Snapshot, now time.Time) (list []Finding) {
	for _, k := range timeline.MemoryKillsSince(s, now.Add(-eventMemory)) {
		if workload.Muted(s.Service(s.IDByName(model.Services, k.Service))) {
			continue
		}
		code, subject := problemcode.TaskOutOfMemory, "service "+k.Service
		if k.OfNode {
			code = nodeMemoryCode
		}
		list = append(list, Finding{
			Code: code, Event: true, Urgent: true, Hourly: true, Command: "skep events " + k.Service,
			Subjects: map[string]string{fmt.Sprintf("%s/%s/%d", code, k.Service, k.Last.Unix()): subject},
			Text:     truncate(subject+": a task was killed: "+k.Cause, maxText),
		})
	}
	return list
}
