// Package cli implements the commands of the skep program. It talks to a daemon through the Docker Engine API and
// Skep's own endpoints under /skep/v1, starts and stops daemons, and turns compose files into services.
//
// A command keeps no state beyond its run and works on its caller's goroutine. Env supplies what commands need from the
// process (streams, environment, signals, the daemon itself). Decisions, storage and running tasks are left to the
// daemon.
package cli
