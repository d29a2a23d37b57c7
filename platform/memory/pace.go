package memory

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
)

// How much garbage there may be before Go collects it. A small heap would be collected again and again while containers
// start. In a large one, as that of a leader of thousands of nodes, the room costs more than the collections.
const (
	// In percent of what is live.
	ample, usual, sparing = 400, 100, 40
	// In bytes, where the percentages allow it.
	leastGarbage, mostGarbage = 32 << 20, 512 << 20
)

// Pace sets, after each collection until ctx ends, how much garbage there may be before the next. It returns at once.
// Whoever sets GOGC decides instead.
func Pace(ctx context.Context) {
	if _, decided := os.LookupEnv("GOGC"); decided || ctx.Err() != nil {
		return
	}
	debug.SetGCPercent(garbageFor(read().live))
	runtime.AddCleanup(new(*byte), Pace, ctx) // the next collection finds it unused
}

// garbageFor returns the percentage for a heap with so many live bytes.
func garbageFor(live uint64) int {
	garbage := min(max(live*usual/100, leastGarbage), mostGarbage)
	return int(min(max(garbage*100/max(live, 1), sparing), ample))
}
