// Package load records the resource usage of a node and its containers over the last hour, and reports it to
// managers on request.
//
// Every ten seconds it reads the kernel's counters directly, without containerd: a few small files per container.
// An hour of samples is kept in memory, at 8 bytes each, indexed by the time since startup. Each sample also goes to
// worker/usagelog, which keeps a week of peaks on disk, and so do the starts of containers and their kills for lack of
// memory.
//
// It also reads the CPU times of tasks and the counters of the router when the leader asks for them, for autoscaling
// and canaries, and the counters of tasks when Prometheus scrapes the daemon.
//
// Only Run's goroutine takes and stores samples; Answer may be called concurrently.
package load
