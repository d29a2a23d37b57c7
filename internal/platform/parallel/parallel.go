// Package parallel runs independent calls at the same time, such as requests that would each wait for a round trip.
// It has no state, and leaves errors and cancellation to the calls.
package parallel

import "sync"

// ForEach calls do for each item, at most limit at once, and waits for all calls. A limit below 2 keeps their order.
func ForEach[T any](limit int, list []T, do func(i int, item T)) {
	var all sync.WaitGroup
	slots := make(chan struct{}, max(1, limit))
	for i, item := range list {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			do(i, item)
		})
	}
	all.Wait()
}

// Do is ForEach for a list of functions.
func Do(limit int, calls ...func()) {
	ForEach(limit, calls, func(_ int, call func()) { call() })
}
