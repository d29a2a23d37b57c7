// Package rollout owns the record of a service's rollouts, and their transitions. A rollout is one attempt to bring a
// service to a task template. Users' commands and the orchestrator's observations are its inputs, and each is applied in
// the transaction that causes it. Docker's update status is derived from the record.
//
// The package has no state. Its transitions edit the record that they are given, which the caller must own. Deciding
// whether tasks have run or failed is left to core/task/orch, and choosing the previous spec to control/versions.
package rollout
