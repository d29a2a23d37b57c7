package usagelog

import "github.com/skep-dev/skep/api/skepv1"

// The columns of a row in UsageMinute.usage_rows. The first four figures are stored plus one, so that zero means unknown.
const (
	usageSubject = iota
	usageAverageCPU
	usagePeakCPU
	usagePeakMemory
	usagePeakNetwork
	usageStarts
	usageMemoryKills
	usageColumns
)

// The columns of a row in UsageMinute.route_rows. The buckets of a latency.Histogram follow.
const (
	routeSubject = iota
	routeErrors
	routeSlowestMicroseconds
	routeLatencies
)

// minute holds the figures of a minute that has not been written yet.
type minute struct {
	number int64 // since 1970
	usage  map[Subject]*usage
	routes map[Subject]Requests
}

// usage summarizes the samples of one subject.
type usage struct {
	peak                Sample
	cpuSum, cpuSamples  int64
	starts, memoryKills uint64
}

func newMinute(number int64) *minute {
	return &minute{number: number, usage: map[Subject]*usage{}, routes: map[Subject]Requests{}}
}

func (m *minute) usageOf(s Subject) *usage {
	u := m.usage[s]
	if u == nil {
		u = &usage{peak: Sample{-1, -1, -1}}
		m.usage[s] = u
	}
	return u
}

// takeIncidents moves the subjects that have had a start, a kill or a failed request to a new minute of that number.
func (m *minute) takeIncidents() *minute {
	taken := newMinute(m.number)
	for s, u := range m.usage {
		if u.starts+u.memoryKills > 0 {
			taken.usage[s] = u
			delete(m.usage, s)
		}
	}
	for s, requests := range m.routes {
		if requests.Errors > 0 {
			taken.routes[s] = requests
			delete(m.routes, s)
		}
	}
	return taken
}

func (u *usage) add(s Sample) {
	u.peak.MilliCPUs = max(u.peak.MilliCPUs, s.MilliCPUs)
	u.peak.MemoryPages = max(u.peak.MemoryPages, s.MemoryPages)
	u.peak.NetworkBytesPerSecond = max(u.peak.NetworkBytesPerSecond, s.NetworkBytesPerSecond)
	if s.MilliCPUs >= 0 {
		u.cpuSum += s.MilliCPUs
		u.cpuSamples++
	}
}

func (u *usage) averageCPU() int64 {
	if u.cpuSamples == 0 {
		return -1
	}
	return (u.cpuSum + u.cpuSamples/2) / u.cpuSamples
}

// record returns the minute as a record of a file. positions has the subjects of that file, and gains the new ones.
func (m *minute) record(positions map[Subject]uint64) *skepv1.UsageMinute {
	r := &skepv1.UsageMinute{Minute: m.number}
	position := func(s Subject) uint64 {
		if _, known := positions[s]; !known {
			positions[s] = uint64(len(positions))
			r.Subjects = append(r.Subjects, &skepv1.UsageSubject{Service: s.Service, Stack: s.Stack, Name: s.Name})
		}
		return positions[s]
	}
	for s, u := range m.usage {
		r.UsageRows = append(r.UsageRows, position(s), uint64(u.averageCPU()+1), uint64(u.peak.MilliCPUs+1), uint64(u.peak.MemoryPages+1),
			uint64(u.peak.NetworkBytesPerSecond+1), u.starts, u.memoryKills)
	}
	for s, requests := range m.routes {
		r.RouteRows = append(r.RouteRows, position(s), requests.Errors, uint64(requests.Slowest.Microseconds()))
		r.RouteRows = append(r.RouteRows, requests.Latencies[:]...)
	}
	return r
}
