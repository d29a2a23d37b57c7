// Package logflow merges log lines from several sources: a node's tasks or, on a manager, the nodes.
//
// A Merger emits lines in timestamp order, as computed by core/task/logs, on the goroutine that calls Run. Sources block
// until their lines are consumed, so a slow reader applies backpressure and buffering stays bounded.
package logflow
