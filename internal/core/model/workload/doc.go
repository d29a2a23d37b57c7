// Package workload has the labels that control how services run and how their tasks are replaced: jobs, readiness,
// canaries and moves.
package workload
