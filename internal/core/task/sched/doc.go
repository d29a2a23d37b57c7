// Package sched is the scheduler. It assigns tasks to nodes, and explains why other nodes were rejected.
//
// State holds each node's free resources and tasks, and the pending tasks. The caller keeps it up to date with store
// events and must use it from only one goroutine. Its decisions depend only on its inputs and the time passed in, and
// nothing blocks. The caller proposes the decisions, and reports their outcome to the State through the resulting
// events.
//
// The cost of one placement does not grow with the number of nodes: the tasks of one revision are placed as a group
// that examines each node once, and a single task is placed by scanning the nodes in order of increasing load until
// one fits.
package sched
