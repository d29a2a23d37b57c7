// Package load records the resource usage of a node and its containers over the last hour, and reports it to
// managers on request.
//
// Every ten seconds it reads the kernel's counters directly, without containerd: a few small files per container.
// Samples are kept in memory only, at 8 bytes each, so the history is lost when the daemon restarts. They are indexed
// by the time since startup and do not depend on the wall clock.
//
// It also reads the CPU times of tasks and the counters of the router when the leader asks for them, for autoscaling
// and canaries, and the counters of tasks when Prometheus scrapes the daemon.
//
// Only Run's goroutine takes and stores samples; Answer may be called concurrently.
package load
