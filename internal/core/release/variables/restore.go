package variables

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// RestoreAdvice says how a user makes deployments keep a former value of a secret, as in
// "run `skep env rollback shop TOKEN`". It is "" if the next deployment would keep that value anyway. A secret that
// no deployment has made from a variable, or that a user has rotated, needs `skep secret rollback`.
func RestoreAdvice(s *store.Snapshot, former *api.Secret) string {
	if command := RestoreCommand(s, former); command != "" {
		return "run `" + command + "`"
	}
	o := originOf(s, former)
	_, isStored := o.stored.GetValues()[o.label]
	switch {
	case len(o.undone()) > 0, isStored && o.stored.GetValues()[o.label] == o.former:
		return ""
	case isStored:
		return "store the earlier value with `skep env set " + o.stack + " " + o.label + "=VALUE`"
	}
	return "restore the variable that fills " + o.label + ", in the environment, the env file or with `skep env set`"
}

// RestoreCommand returns the command of RestoreAdvice, or "" if none can be pasted as it is.
func RestoreCommand(s *store.Snapshot, former *api.Secret) string {
	o := originOf(s, former)
	if !o.isFilled() {
		return "skep secret rollback " + secretspec.FormerValueOf(former)
	}
	if names := o.changed(); len(names) > 0 {
		return RollbackCommand(o.stack, names)
	}
	return ""
}

// RollbackCommand returns the command that gives some stored variables their previous values.
func RollbackCommand(stack string, names []string) string {
	return "skep env rollback " + stack + " " + strings.Join(names, " ")
}

// ChangedIn is ToRestore for a client, which cannot read the former value of a secret. It returns the variables that
// have been set since that was stored, and that are the new value, or else a part of it.
func ChangedIn(v *skepv1.StackVariables, value string, since time.Time) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(v.GetPrevious())) {
		change, stored := v.GetChanges()[name], v.GetValues()[name]
		switch {
		case stored == "", change.GetRollback(), !change.GetAt().AsTime().After(since):
		case stored == value:
			return []string{name}
		case strings.Contains(value, stored):
			names = append(names, name)
		}
	}
	return names
}

// ToRestore returns the stored variables whose previous values would give a secret its former value again.
func ToRestore(s *store.Snapshot, former *api.Secret) []string { return originOf(s, former).changed() }

// Fills reports whether the secret of a former value gets its value from a variable, with each deployment.
func Fills(s *store.Snapshot, former *api.Secret) bool { return originOf(s, former).isFilled() }

// origin relates a former value of a secret to the stored variables.
type origin struct {
	// label is the variable of the service that the secret fills. It is "" for a secret that the files declare.
	stack, label string
	// The values of the secret.
	current, former string
	stored          *skepv1.StackVariables
}

func originOf(s *store.Snapshot, former *api.Secret) origin {
	s = s.Whole()
	current := s.Secret(s.IDByName(model.Secrets, secretspec.FormerValueOf(former)))
	a := current.GetSpec().GetAnnotations()
	// Deployments ignore the values that a rotation has replaced.
	if slices.ContainsFunc(a.GetIndices(), func(e *api.IndexEntry) bool { return e.GetKey() == secretspec.ReplacedIndex }) {
		return origin{}
	}
	value := func(secret *api.Secret) string { // a deployment doubles a final line break
		return strings.TrimSuffix(string(secret.GetSpec().GetData()), "\n")
	}
	stack := stackname.FromLabel(a)
	var inUse Usage
	for service := range s.ServicesOfStack(stack) {
		if model.UsesSecret(service.GetSpec().GetTask().GetContainer(), former.GetId()) {
			inUse.Settings = [][]byte{former.GetSpec().GetData()}
		}
	}
	return origin{
		stack: stack, label: a.GetLabels()[secretspec.VariableLabel], current: value(current), former: value(former),
		stored: FollowServices(Records().Get(s, stack), inUse, inUse),
	}
}

// isFilled reports whether variables decide the value of the secret. For one that the files declare with the key
// environment, only the values show that.
func (o origin) isFilled() bool { return o.label != "" || len(o.changed())+len(o.undone()) > 0 }

// changed returns the variables whose last change has made the current value of the secret from the former one.
func (o origin) changed() []string {
	if value, isStored := o.stored.GetValues()[o.label]; isStored && value == o.former { // another variable may have the same history
		return nil
	}
	isRestorable := !o.stored.GetChanges()[o.label].GetRollback()
	if previous := o.stored.GetPrevious()[o.label]; previous != nil && previous.GetValue() == o.former && isRestorable {
		return []string{o.label}
	}
	return o.turning(o.stored.GetValues(), PreviousValues(o.stored))
}

// undone returns the variables whose last change has taken that back.
func (o origin) undone() []string { return o.turning(PreviousValues(o.stored), o.stored.GetValues()) }

// turning returns the variables whose change from some values to others turns the current value of the secret into the
// former one: one alone, or all that it contains together. They are found by their values, because a variable may have
// another name in the service, or be only a part of the secret, as a password is of a URL.
func (o origin) turning(from, to map[string]string) []string {
	var names, pairs []string
	candidates := slices.Sorted(maps.Keys(o.stored.GetPrevious()))
	slices.SortStableFunc(candidates, func(a, b string) int { return cmp.Compare(len(from[b]), len(from[a])) })
	for _, name := range slices.Concat([]string{o.label}, candidates) {
		if o.stored.GetPrevious()[name] == nil || from[name] == "" || slices.Contains(names, name) {
			continue
		}
		if differsOnce(o.current, o.former, from[name], to[name]) {
			return []string{name}
		}
		if strings.Contains(o.current, from[name]) && strings.Contains(o.former, to[name]) {
			names, pairs = append(names, name), append(pairs, from[name], to[name])
		}
	}
	if len(names) == 0 || strings.NewReplacer(pairs...).Replace(o.current) != o.former {
		return nil
	}
	return slices.Sorted(slices.Values(names))
}

// differsOnce reports whether two texts differ only in one place, which has old in the first and next in the second.
// Other occurrences of old may be a coincidence, as with a password that is also the user's name.
func differsOnce(first, second, old, next string) bool {
	if len(first)-len(old) != len(second)-len(next) {
		return false
	}
	for at := 0; at+len(old) <= len(first) && (at == 0 || first[at-1] == second[at-1]); at++ {
		if strings.HasPrefix(first[at:], old) && strings.HasPrefix(second[at:], next) && first[at+len(old):] == second[at+len(next):] {
			return true
		}
	}
	return false
}
