package history

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file rolls back a whole stack when one service with the label skep.rollback=stack fails its update. The
// transaction of that rollback marks the stack's record, and the one that returns the other services clears the mark.

// RollbackStack is the value of workload.RollbackLabel that extends an automatic rollback to the service's stack.
const RollbackStack = "stack"

// RollbackRerun is the value of workload.RollbackLabel for a job whose earlier version runs when its stack is rolled back.
const RollbackRerun = "rerun"

// markRollback notes that the other services of a stack revision are to follow the rollback of one.
func markRollback(tx *store.Tx, failed *api.Service, revision uint64) error {
	stack := stackOf(failed.GetSpec())
	resource, record := stackRecord(tx.Snapshot(), stack)
	if failed.GetSpec().GetAnnotations().GetLabels()[workload.RollbackLabel] != RollbackStack || record == nil ||
		record.GetRollback() != nil {
		return nil
	}
	record.Rollback = &skepv1.StackRollback{ServiceId: failed.GetId(), Failed: revision, After: record.GetNewest()}
	return putStack(tx, stack, resource, record)
}

// RollbackOf returns the stack that a resource belongs to and its rollback, which is nil if there is none. It has
// failed if its error is set, and is otherwise pending.
func RollbackOf(r *api.Resource) (stack string, rollback *skepv1.StackRollback) {
	record := new(skepv1.StackHistory)
	if r.GetKind() != model.StackKind || r.GetPayload().UnmarshalTo(record) != nil {
		return "", nil
	}
	return r.GetAnnotations().GetLabels()[StackLabel], record.GetRollback()
}

// Companions returns the service whose rollback is pending in a stack, and those that follow it: the ones that the same
// deployment updated, before the failure or after it.
func Companions(s *store.Snapshot, stack string) (failed *api.Service, others []*api.Service) {
	_, record := stackRecord(s, stack)
	pending := record.GetRollback()
	if pending == nil || pending.GetError() != "" {
		return nil, nil
	}
	for _, m := range record.GetMembers() {
		service, revisions := s.Service(m.GetServiceId()), Of(s, m.GetServiceId())
		if service.GetPreviousSpec() == nil || len(revisions) < 2 || revisions[0].Who == AutomaticRollback {
			continue
		}
		if at := revisions[0].stack; at == pending.GetFailed() || at > pending.GetAfter() {
			others = append(others, service)
		}
	}
	return s.Service(pending.GetServiceId()), others
}

// EndRollback clears the mark of a stack, or records why its services could not be rolled back.
func EndRollback(tx *store.Tx, stack, failure string) error {
	resource, record := stackRecord(tx.Snapshot(), stack)
	switch {
	case record.GetRollback() == nil:
		return nil
	case failure == "":
		record.Rollback = nil
	default:
		record.Rollback.Error = failure
	}
	return putStack(tx, stack, resource, record)
}

// FailedRollback returns a service's stack, and why the stack could not follow that service's rollback; "" if it did
// or did not have to.
func FailedRollback(s *store.Snapshot, service *api.Service) (stack, why string) {
	stack = stackOf(service.GetSpec())
	if _, record := stackRecord(s, stack); record.GetRollback().GetServiceId() == service.GetId() {
		why = record.GetRollback().GetError()
	}
	return stack, why
}
