// Package swarmlogs reads the logs of tasks on all nodes of a swarm, in the order of time.
//
// A Reader runs on the manager that received the request. It opens a tunnel to each node that has selected
// tasks; the node filters the lines and sends only the matches. When a tunnel breaks, as all do when the leader
// changes, the Reader reconnects and resumes after the last line of each task. An unresponsive node is
// reported and does not block the others. Nodes that do not support these requests, including Docker Engine,
// send all lines, and the Reader filters them.
package swarmlogs
