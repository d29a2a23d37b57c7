// Package agent runs on every node. It maintains a session with a manager, stores the node's assigned tasks in a
// database, and drives each through its lifecycle on a container runtime.
//
// One goroutine owns each task. The session and the tasks share state only through the worker, whose maps are
// guarded by a mutex. Tasks keep running without a manager and outlive the process: a restarted agent finds their
// containers by label. core/task/lifecycle decides each task's next action.
package agent
