package usagehistory

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
)

// Unknown is the value of a step for which nothing was measured.
const Unknown = -1

// Figure is the type of the values in a series.
type Figure interface{ float32 | float64 | uint32 }

// NewUsage returns a series whose steps are all unknown.
func NewUsage(steps uint32) *skepv1.UsageSeries {
	unknown := func() []float32 { return slices.Repeat([]float32{Unknown}, int(steps)) }
	return &skepv1.UsageSeries{
		AverageCpus: unknown(), PeakCpus: unknown(), PeakMemoryBytes: unknown(), PeakNetworkBytesPerSecond: unknown(),
		Starts: make([]uint32, steps), MemoryKills: make([]uint32, steps),
	}
}

// NewRoute returns a series without requests.
func NewRoute(steps uint32) *skepv1.RouteSeries {
	return &skepv1.RouteSeries{
		Requests: make([]float64, steps), Errors: make([]float64, steps), PeakRequestsPerMinute: make([]float64, steps),
		P95Seconds:     slices.Repeat([]float32{Unknown}, int(steps)),
		SlowestSeconds: slices.Repeat([]float32{Unknown}, int(steps)),
	}
}

// MergeUsage raises each step of a series to that of another, and adds its starts and kills.
func MergeUsage(to, from *skepv1.UsageSeries) {
	raise(to.GetAverageCpus(), from.GetAverageCpus())
	raise(to.GetPeakCpus(), from.GetPeakCpus())
	raise(to.GetPeakMemoryBytes(), from.GetPeakMemoryBytes())
	raise(to.GetPeakNetworkBytesPerSecond(), from.GetPeakNetworkBytesPerSecond())
	add(to.GetStarts(), from.GetStarts())
	add(to.GetMemoryKills(), from.GetMemoryKills())
}

// MergeRoute adds the requests that another router has answered. It leaves the percentiles as they are.
func MergeRoute(to, from *skepv1.RouteSeries) {
	add(to.GetRequests(), from.GetRequests())
	add(to.GetErrors(), from.GetErrors())
	add(to.GetPeakRequestsPerMinute(), from.GetPeakRequestsPerMinute())
	raise(to.GetSlowestSeconds(), from.GetSlowestSeconds())
}

func raise(to, from []float32) {
	for i := range min(len(to), len(from)) {
		to[i] = max(to[i], from[i])
	}
}

func add[F Figure](to, from []F) {
	for i := range min(len(to), len(from)) {
		to[i] += from[i]
	}
}

// Peak returns the highest value of a series, or Unknown, and the first step that has it.
func Peak[F Figure](series []F) (value float64, step int) {
	value = Unknown
	for i, x := range series {
		if float64(x) > value {
			value, step = float64(x), i
		}
	}
	return value, step
}

// Total returns the sum of the known values of a series.
func Total[F Figure](series []F) (total float64) {
	for _, x := range series {
		total += max(float64(x), 0)
	}
	return total
}

// FirstError returns the first step in which a request to the route failed, or -1 if none did.
func FirstError(r *skepv1.RouteSeries) int {
	return slices.IndexFunc(r.GetErrors(), func(n float64) bool { return n > 0 })
}
