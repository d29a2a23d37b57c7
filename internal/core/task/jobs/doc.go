// Package jobs decides when scheduled jobs and one-off commands start and end. A run is one job iteration of a service.
// Each such service has a record with the last due time, the spec of the run in progress and the recent results. The
// record and the iteration change in one transaction, so no due time starts twice.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. Package orch creates and
// stops the tasks of a run.
package jobs
