package variables

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// This file has the rules for the value that a variable had before its last change.

// checkRestore returns why a request cannot roll a variable back to its previous value.
func checkRestore(v *skepv1.StackVariables, req *skepv1.SetVariablesRequest, name string) error {
	_, isStored := v.GetValues()[name]
	_, isAlsoSet := req.GetSet()[name]
	switch {
	case !isStored:
		return errUnknown(req.GetStack(), name)
	case isAlsoSet || slices.Contains(req.GetRemove(), name):
		return model.Invalidf("variable %s cannot both be changed and rolled back: choose one", name)
	case v.GetPrevious()[name] == nil:
		return model.Errorf(model.Precondition, "variable %s of stack %s has no previous value: store one with `skep env set %[2]s %[1]s=VALUE`",
			name, req.GetStack())
	}
	return nil
}

func errUnknown(stack, name string) error {
	return model.Errorf(model.NotFound, "stack %s has no variable %.40q: `skep env ls %[1]s` lists them", stack, name)
}

// keepsAuthor reports whether a previous value is restored with its own author. An admin has not seen that value, and so
// does not adopt it.
func keepsAuthor(p *skepv1.PreviousValue, by *Author) bool {
	return by.GetAdmin() && !p.GetAuthor().GetAdmin()
}

// restoreAuthor gives a variable in after the author of its previous value, or none if that is not recorded.
func restoreAuthor(before, after *skepv1.StackVariables, name string) {
	delete(after.GetAuthors(), name)
	if a := before.GetPrevious()[name].GetAuthor(); a != nil {
		after.Authors[name] = &Author{User: a.GetUser(), OverridesAdmin: a.GetOverridesAdmin() || wasAdmins(before, name)}
	}
}

// trimPrevious drops previous values, the largest first, until they fit into MaxBytes of their own. It keeps those of
// the variables that have just changed, whose names are sorted: they did fit as values.
func trimPrevious(v *skepv1.StackVariables, changed []string) {
	if proto.Size(&skepv1.StackVariables{Previous: v.GetPrevious()}) > MaxBytes {
		v.Previous = WithoutOlder(v).GetPrevious()
	}
	size := func(name string) int {
		return proto.Size(&skepv1.StackVariables{Values: map[string]string{name: v.GetPrevious()[name].GetValue()}})
	}
	total, sizes := 0, map[string]int{}
	for name := range v.GetPrevious() {
		sizes[name] = size(name)
		total += sizes[name]
	}
	names := slices.Sorted(maps.Keys(sizes))
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(sizes[b], sizes[a]) })
	for _, name := range names {
		if _, hasChanged := slices.BinarySearch(changed, name); total > MaxBytes && !hasChanged {
			total -= sizes[name]
			delete(v.GetPrevious(), name)
		}
	}
}

// PreviousValues returns the previous values of a record, which may be nil, by name.
func PreviousValues(v *skepv1.StackVariables) map[string]string {
	values := map[string]string{}
	for name, p := range v.GetPrevious() {
		values[name] = p.GetValue()
	}
	return values
}

// noteChange records in after that a variable has got another value, and which earlier one it keeps for a rollback.
func noteChange(before, after *skepv1.StackVariables, name string, isRollback bool, u Usage) {
	change := &skepv1.VariableChange{At: timestamppb.New(u.Now)}
	after.Changes[name] = change
	value, wasSet := before.GetValues()[name]
	if !wasSet {
		return
	}
	last, previous := before.GetChanges()[name], before.GetPrevious()[name]
	// A deployment may succeed without the new value, as when it leaves out the service that uses it.
	stillRunsPrevious := u.Runs(previous.GetValue()) && !u.Runs(value)
	hasRun := last.GetHasRun() || u.Succeeded.After(last.GetAt().AsTime()) && !stillRunsPrevious
	previousHasRun := !last.GetRollback() && (previous.GetHasRun() || stillRunsPrevious)
	replaced := &skepv1.PreviousValue{Value: value, Author: before.GetAuthors()[name], HasRun: hasRun}
	keepsPrevious := previousHasRun && !hasRun
	stored := after.GetValues()[name]
	kept := replaced
	switch {
	case isRollback, keepsPrevious && stored == previous.GetValue():
		change.Rollback, change.HasRun = true, previousHasRun
	case keepsPrevious:
		kept = &skepv1.PreviousValue{Value: previous.GetValue(), Author: previous.GetAuthor(), HasRun: true}
	}
	kept.Older = olderValues(previous, stored, kept.GetValue())
	after.Previous[name] = kept
}
