// Package takeover copies networks, configs, secrets, images, volumes with their data, and services from a Docker
// Engine to a Skep node, through the APIs of both.
//
// [New] compares the two sides and returns a plan; [Move.Run] executes it. An interrupted takeover resumes when it is
// run again. All progress is stored in the objects themselves: the label [RestLabel] marks a suspended service, and
// says when a volume was copied. The target shows a copy only once it is complete.
//
// The source only gets helper containers that never run, unless [Options.StopSource] is set: its services are then
// left without tasks, and [Back] restores them. The caller owns the clients. Nothing in this package is safe for
// concurrent use.
//
// Files: side.go reads an engine; plan.go plans; decision.go and obstacles.go decide which services move; service.go
// translates one for the target; rest.go suspends and resumes them; volumes.go decides which volumes volumecopy.go
// copies; copies.go tracks those of other hosts; leftbehind.go lists what stays on the source.
package takeover
