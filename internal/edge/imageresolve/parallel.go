package imageresolve

import "github.com/skep-dev/skep/internal/platform/parallel"

// servicesAtOnce bounds the services of a plan whose images are looked up at the same time. Each lookup can wait for
// a node or a registry, and all share the timeout of one request.
const servicesAtOnce = 32

// ForEach calls do for the services of a plan concurrently, and waits for all calls.
func ForEach[T any](list []T, do func(i int, item T)) {
	parallel.ForEach(servicesAtOnce, list, do)
}
