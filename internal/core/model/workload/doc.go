// Package workload has the labels that control how services run and how their tasks are replaced: jobs, readiness,
// canaries and moves.
// It has no state, and leaves decisions to the packages that import it.
package workload
