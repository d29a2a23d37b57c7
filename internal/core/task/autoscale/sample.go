package autoscale

import "time"

// Every is the interval between samples.
const Every = 5 * time.Second

// Sample is the load of one service over one interval.
type Sample struct {
	// CPUs is the mean CPU use of each task that was measured, by task ID.
	CPUs map[string]float64
	// Requests is the mean number of requests in flight, summed over the routers that were measured.
	Requests float64
	// Used is set if any request was in flight at any time.
	Used bool
	// Routers counts the routing nodes that were measured, and Silent the others that are not down.
	Routers, Silent int
}
