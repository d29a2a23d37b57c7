package memory

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
)

// Bounds on the garbage allowed between collections. A small heap would otherwise be collected constantly while
// containers start. For a large heap, such as a leader's with thousands of nodes, memory costs more than GC time.
const (
	// As a percentage of the live heap.
	ample, usual, sparing = 400, 100, 40
	// In bytes, where the percentages allow it.
	leastGarbage, mostGarbage = 32 << 20, 512 << 20
)

// Pace adjusts the GC percentage after every collection until ctx is done. It does not block, and does nothing if
// GOGC is set.
func Pace(ctx context.Context) {
	if _, decided := os.LookupEnv("GOGC"); decided || ctx.Err() != nil {
		return
	}
	debug.SetGCPercent(garbageFor(read().live))
	runtime.AddCleanup(new(*byte), Pace, ctx) // runs after the next collection
}

// garbageFor returns the GC percentage for a live heap of the given size in bytes.
func garbageFor(live uint64) int {
	garbage := min(max(live*usual/100, leastGarbage), mostGarbage)
	return int(min(max(garbage*100/max(live, 1), sparing), ample))
}
