// Package orch is the orchestrator. It decides which tasks a service should have: how many, in which slots or on
// which nodes, and which to restart, replace, move, stop or delete.
//
// Every decider is a pure function of a View and a time that returns a model.Plan. A View is narrow: one service, its
// tasks, the relevant nodes and the cluster's defaults. Delays, monitor periods and backoff are derived from stored
// records (creation times, status times and task history) and returned as the Plan's Wake, so a new leader resumes
// where the old one stopped.
//
// The package has no state and does not block. Placement is left to core/task/sched, network allocation to
// core/network/alloc, and running the tasks to the agent.
package orch
