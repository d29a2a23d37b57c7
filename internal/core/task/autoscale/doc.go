// Package autoscale decides how many replicas a service with the label skep.scale needs.
//
// It keeps no state: Decide returns what it must be given the next time, and a new leader starts without that, which
// only lengthens waits. Package control/sampler measures the load, and control/autoscaler writes the counts.
package autoscale
