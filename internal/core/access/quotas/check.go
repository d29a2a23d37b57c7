package quotas

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Check rejects a write that would exceed a quota. It examines the state after the write, so two concurrent writes
// cannot exceed a limit together. Usage that was already over a limit may stay the same or decrease.
func Check(s *store.Snapshot, events []model.Event) error {
	events = slices.DeleteFunc(slices.Clone(events), func(e model.Event) bool {
		return !slices.Contains(counted(), e.Table)
	})
	checked := map[string]bool{}
	for _, e := range events {
		for _, q := range Of(s, model.NameOf(e.New)) {
			if checked[q.String()] {
				continue
			}
			checked[q.String()] = true
			if err := check(s, events, q); err != nil {
				return err
			}
		}
	}
	return nil
}

func check(s *store.Snapshot, events []model.Event, q Quota) error {
	changed := ""
	for _, e := range events {
		if e.New == nil || !q.holds(model.NameOf(e.New)) {
			continue
		}
		changed = fmt.Sprintf("%s %s", e.Table, model.NameOf(e.New))
		service, ok := e.New.(*api.Service)
		if !ok {
			continue
		}
		old, _ := e.Old.(*api.Service)
		missing := missingLimits(q, service.GetSpec())
		isNewlyMissing := func(a Amount) bool { return !slices.Contains(missingLimits(q, old.GetSpec()), a) }
		grows := func() bool { return old == nil || TasksOf(s, service.GetSpec()) > TasksOf(s, old.GetSpec()) }
		if len(missing) > 0 && (grows() || slices.ContainsFunc(missing, isNewlyMissing)) {
			return missingLimitError(changed, q, missing[0])
		}
	}
	if changed == "" {
		return nil
	}
	t := tallyOf(s, q)
	after := t.sum
	for _, e := range slices.Backward(events) {
		t.add(e.New, -1)
		t.add(e.Old, 1)
	}
	for _, a := range Amounts() {
		if most, limited := a.Of(q.Most); limited && after[a] > most && after[a] > t.sum[a] {
			return model.Errorf(model.Denied, "%s: the limit of %s refuses it: %s %s %s, and %s are allowed: "+
				"request less, or have an admin raise the limit (%s --%s %s)",
				changed, q, a.verb("would "), a.Text(after[a]), a.what(), a.Text(most), q.Command(), a, a.enough(after[a]))
		}
	}
	return nil
}

func missingLimitError(service string, q Quota, a Amount) error {
	resource, flag, key := "CPU", "--limit-cpu", "cpus"
	if a == Memory {
		resource, flag, key = "memory", "--limit-memory", "memory"
	}
	return model.Errorf(model.Denied,
		"%s: the limit of %s refuses it: its tasks have no %s limit: set %s (in compose files deploy.resources.limits.%s), "+
			"or have an admin lift the limit (%s --%s none)", service, q, resource, flag, key, q.Command(), a)
}
