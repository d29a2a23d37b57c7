package faults

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// postgresWatch finds the PostgreSQL containers of a dev swarm in /proc. So it also sees those on nodes that are cut
// off or have no daemon, and does not depend on what Skep reports.
type postgresWatch struct{ seen atomic.Int64 }

// watchPostgres fails the test if two containers run PostgreSQL at once.
func watchPostgres(t *testing.T, swarmName string) *postgresWatch {
	t.Helper()
	w := new(postgresWatch)
	var loop sync.WaitGroup
	t.Cleanup(loop.Wait) // the test's context is canceled first
	loop.Go(func() {
		seen, reported := map[string]bool{}, false
		for ; t.Context().Err() == nil; time.Sleep(200 * time.Millisecond) {
			found := postgresCgroups(swarmName)
			maps.Copy(seen, found)
			w.seen.Store(int64(len(seen)))
			if len(found) < 2 || reported {
				continue
			}
			// A scan takes time, in which one container can end and the next one start.
			again := postgresCgroups(swarmName)
			maps.DeleteFunc(found, func(cgroup string, _ bool) bool { return !again[cgroup] })
			reported = len(found) > 1
			if reported {
				t.Errorf("at %s PostgreSQL runs twice: %v", time.Now().Format(harness.TimeFormat), slices.Sorted(maps.Keys(found)))
			}
		}
	})
	return w
}

// containers returns how many containers have run PostgreSQL so far.
func (w *postgresWatch) containers() int64 { return w.seen.Load() }

// postgresCgroups returns the cgroups of a dev swarm that have a PostgreSQL process.
func postgresCgroups(swarmName string) map[string]bool {
	found := map[string]bool{}
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range processes {
		if name, err := os.ReadFile(dir + "/comm"); err != nil || string(name) != "postgres\n" {
			continue
		}
		cgroups, _ := os.ReadFile(dir + "/cgroup") // empty if the process has ended
		if _, rest, ok := strings.Cut(string(cgroups), "/skep-dev/"+swarmName+"/"); ok {
			cgroup, _, _ := strings.Cut(rest, "\n")
			found[strings.TrimSuffix(cgroup, " (deleted)")] = true
		}
	}
	return found
}
