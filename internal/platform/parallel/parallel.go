// Package parallel runs independent calls at the same time, such as requests that would each wait for a round trip.
// It has no state, and leaves errors and cancellation to the calls.
package parallel

import "golang.org/x/sync/errgroup"

// ForEach calls do for each item, at most limit at once, and waits for all calls. A limit below 2 keeps their order.
func ForEach[T any](limit int, list []T, do func(i int, item T)) {
	var all errgroup.Group
	all.SetLimit(max(1, limit))
	for i, item := range list {
		all.Go(func() error {
			do(i, item)
			return nil
		})
	}
	_ = all.Wait() // no call returns an error
}

// Do is ForEach for a list of functions.
func Do(limit int, calls ...func()) {
	ForEach(limit, calls, func(_ int, call func()) { call() })
}
