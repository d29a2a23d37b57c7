package gitsource

import (
	"io"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps a push from bringing back a stack that a user has removed.

// NoteRemoval pauses the connection of a stack if a caller other than its job has just removed its last service.
func NoteRemoval(tx *store.Tx, random io.Reader, removed *api.Service, who string) error {
	s, stack := tx.Snapshot(), stackname.OfService(removed.GetSpec().GetAnnotations())
	r := Records().Get(s, stack)
	if r == nil || r.GetStackRemoved() || hasServices(s, stack) || IsOfJob(who, r.GetSource().GetStack()) {
		return nil
	}
	r.Paused, r.StackRemoved = true, true
	return Records().Put(tx, random, stack, r)
}

// CheckCreation refuses a service that the job of a removed stack creates, as it would for a commit that it was already
// building.
func CheckCreation(s *store.Snapshot, created *api.Service, who string) error {
	stack := stackname.OfService(created.GetSpec().GetAnnotations())
	if r := Records().Get(s, stack); r.GetStackRemoved() && IsOfJob(who, r.GetSource().GetStack()) {
		return model.Errorf(model.Precondition, "stack %s was removed or paused: to deploy it, run `skep git resume %[1]s`", stack)
	}
	return nil
}

// Pause stops following the branch. If the stack has no services, a first deployment that is under way creates none.
func Pause(s *store.Snapshot, r *skepv1.GitRecord) {
	r.Paused = true
	r.StackRemoved = r.GetStackRemoved() || !hasServices(s, r.GetSource().GetStack())
}

// IsRemoved reports whether a connection is paused for a stack that has no services.
func IsRemoved(s *store.Snapshot, r *skepv1.GitRecord) bool {
	return r.GetStackRemoved() && !hasServices(s, r.GetSource().GetStack())
}

// Resume ends a pause. If the stack was removed, it requests a deployment of the newest commit, new or not.
func Resume(r *skepv1.GitRecord) {
	if r.GetStackRemoved() {
		r.Sync++
		r.ForcedSync = r.GetSync()
	}
	r.Paused, r.StackRemoved = false, false
}
