package rollback

import (
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file relates the stored variables of a stack to the rollbacks of its services.

// StoredVariables returns the variables of a stack, or nil. Their previous values are those that `skep env rollback`
// would restore. The caller must have checked that the stack is in the user's scope.
func StoredVariables(s *store.Snapshot, stack string) *skepv1.StackVariables {
	v := variables.Records().Get(s, stack)
	if !variables.HasOlder(v) { // which saves encoding the specs
		return v
	}
	s = s.Whole()
	var all, rolledBack variables.Usage
	for service := range s.ServicesOfStack(stack) {
		if workload.RunsToCompletion(service.GetSpec()) {
			continue
		}
		settings := variables.SettingsOf(s, service)
		all.Settings = append(all.Settings, settings...)
		if history.IsRolledBack(s, service.GetId(), time.Time{}) {
			rolledBack.Settings = append(rolledBack.Settings, settings...)
		}
	}
	return variables.FollowServices(v, all, rolledBack)
}

// UndoneVariables returns the sorted variables of a stack whose last change a rollback has taken from a service.
func UndoneVariables(s *store.Snapshot, stack string) (names []string) {
	stored := StoredVariables(s, stack)
	if len(stored.GetPrevious()) == 0 {
		return nil
	}
	for service := range s.ServicesOfStack(stack) {
		list := history.Of(s, service.GetId())
		if len(list) < 2 || !list[0].AsStack().IsRollback {
			continue
		}
		running := service.GetSpec().GetTask().GetContainer()
		for _, r := range running.GetSecrets() {
			if former := s.Secret(r.GetSecretId()); former != nil && history.RotatedAway(s, r) {
				names = append(names, variables.ToRestore(s, former)...)
			}
		}
		for name, previous := range variables.PreviousValues(stored) {
			hadValue := func(left history.Revision) bool {
				return hasGoneBackTo(left.Spec.GetTask().GetContainer(), running, name, stored.GetValues()[name], previous)
			}
			if slices.ContainsFunc(list[1:], hadValue) {
				names = append(names, name)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// hasGoneBackTo reports whether a container's environment or command has a previous value in place of a value. A
// common value, such as "true", counts only under the name of its variable.
func hasGoneBackTo(left, running *api.ContainerSpec, name, value, previous string) bool {
	isCommon := len(value) < 4 || value == "true" || value == "false"
	was := slices.Concat(left.GetEnv(), left.GetCommand(), left.GetArgs())
	is := slices.Concat(running.GetEnv(), running.GetCommand(), running.GetArgs())
	return slices.ContainsFunc(was, func(setting string) bool {
		at := strings.LastIndex(setting, value)
		isOfVariable := at >= 0 && (!isCommon || setting == name+"="+value)
		return isOfVariable && !slices.Contains(is, setting) && slices.Contains(is, setting[:at]+previous+setting[at+len(value):])
	})
}
