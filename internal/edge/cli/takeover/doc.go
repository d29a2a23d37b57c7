// Package takeover copies networks, configs, images, volumes with their data, and services from a Docker Engine to
// a Skep node, through the APIs of both.
//
// [New] compares the two sides and returns a plan; [Move.Run] executes it. Existing objects are left unchanged, so
// an interrupted takeover resumes when it is run again. All progress is stored in the objects themselves: a
// suspended service has the label [RestLabel], and an incomplete volume has a helper container that never runs.
//
// The source is only read, unless [Options.StopSource] is set: its services are then left without tasks, and
// [Back] restores them. The caller owns the clients. Nothing in this package is safe for concurrent use.
//
// Files: side.go reads an engine; plan.go plans; service.go translates a service for the target; rest.go suspends
// and resumes services; images.go and volumes.go copy data; copies.go tracks the volumes of other hosts;
// secret.go tells the user how to set a secret's value.
package takeover
