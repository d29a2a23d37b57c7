package variables

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
)

// This file keeps the values before the previous one. A deployment can succeed with a wrong value, so the right one may
// be several changes back. The user shows which one it is by rolling the services back.

// maxOlder is the number of such values of a variable. The history of a service has about as many revisions.
const maxOlder = 10

// olderValues returns a previous value and its older ones, if they have run, apart from some that are kept elsewhere.
func olderValues(previous *skepv1.PreviousValue, except ...string) []*skepv1.PreviousValue {
	list := slices.Concat([]*skepv1.PreviousValue{alone(previous)}, previous.GetOlder())
	list = slices.DeleteFunc(list, func(p *skepv1.PreviousValue) bool { return !p.GetHasRun() || slices.Contains(except, p.GetValue()) })
	return list[:min(len(list), maxOlder)]
}

// alone returns a previous value without its older ones.
func alone(p *skepv1.PreviousValue) *skepv1.PreviousValue {
	return &skepv1.PreviousValue{Value: p.GetValue(), Author: p.GetAuthor(), HasRun: p.GetHasRun()}
}

// HasOlder reports whether a record, which may be nil, has a value before a previous one.
func HasOlder(v *skepv1.StackVariables) bool {
	for _, p := range v.GetPrevious() {
		if len(p.GetOlder()) > 0 {
			return true
		}
	}
	return false
}

// WithoutOlder returns a record without the values before the previous ones, which no client needs.
func WithoutOlder(v *skepv1.StackVariables) *skepv1.StackVariables {
	if !HasOlder(v) {
		return v
	}
	v = proto.CloneOf(v)
	for _, p := range v.GetPrevious() {
		p.Older = nil
	}
	return v
}

// FollowServices returns a record in which each older value that the services have been rolled back to is the previous
// one. all is the usage of all services, and rolledBack that of those. It does not modify v, which may be nil.
func FollowServices(v *skepv1.StackVariables, all, rolledBack Usage) *skepv1.StackVariables {
	isInUse := func(p *skepv1.PreviousValue) bool {
		isDistinctive := len(p.GetValue()) >= secretspec.MinCompared && !secretspec.IsWord(p.GetValue()) // so not there by coincidence
		return isDistinctive && rolledBack.Runs(p.GetValue())
	}
	followed := v
	for name, previous := range v.GetPrevious() {
		at := slices.IndexFunc(previous.GetOlder(), isInUse)
		if at < 0 || all.Runs(v.GetValues()[name]) || all.Runs(previous.GetValue()) {
			continue
		}
		if followed == v {
			followed = proto.CloneOf(v)
		}
		running := alone(previous.GetOlder()[at])
		running.Older = olderValues(previous, running.GetValue())
		followed.Previous[name] = running
		followed.Changes[name] = &skepv1.VariableChange{At: v.GetChanges()[name].GetAt()}
	}
	return followed
}
