// Package affinity reads the labels skep.with and skep.apart, which place the tasks of a service on the nodes of other
// services or away from them. It resolves their names and finds rules that cannot hold. It keeps no state.
//
// Package core/task/sched applies the rules to new tasks, and core/task/rebalance to running ones.
package affinity

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// maxPartners bounds the names in one label.
const maxPartners = 32

var serviceName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]*$`)

// ParseNames reads the value of workload.WithLabel or workload.ApartLabel, and returns full service names in lower case.
// stack is the stack of the service that has the label, or "".
func ParseNames(key, value, stack string) ([]string, error) {
	names := secretspec.ListOf(strings.ToLower(value))
	if len(names) == 0 || len(names) > maxPartners {
		return nil, fmt.Errorf("label %s needs the names of 1 to %d services, such as db", key, maxPartners)
	}
	for i, name := range names {
		if !serviceName.MatchString(name) {
			return nil, fmt.Errorf("label %s=%s: %q is not the name of a service: name services of the same stack as in the compose file",
				key, value, name)
		}
		if stack != "" {
			names[i] = stackname.Key(stack) + "_" + name
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// Labeled reports whether a service has one of the labels.
func Labeled(s *api.Service) bool {
	labels := s.GetSpec().GetAnnotations().GetLabels()
	return labels[workload.WithLabel] != "" || labels[workload.ApartLabel] != ""
}

// namesIn returns the names in a service's label; none if it is absent or invalid.
func namesIn(s *api.Service, key string) []string {
	a := s.GetSpec().GetAnnotations()
	if a.GetLabels()[key] == "" {
		return nil
	}
	names, _ := ParseNames(key, a.GetLabels()[key], stackname.OfService(a)) // nil after an error
	return names
}

// Partner is the other service of a rule.
type Partner struct {
	// ID is "" if the stack has no such service.
	ID   string
	Name string
	// Named is set if the service's own label names the partner, as opposed to only the reverse.
	Named bool
}

// Rule holds what applies to one service.
type Rule struct {
	With, Apart []Partner
	// Followed is set if another service is to run with this one.
	Followed bool
}

// Rules maps service IDs to rules.
type Rules map[string]Rule

// Of returns the rules of all services, whatever the scope of the snapshot.
func Of(s *store.Snapshot) Rules {
	s = s.Whole()
	labeled := s.ServicesWithLabel(workload.WithLabel, workload.ApartLabel)
	if len(labeled) == 0 {
		return nil
	}
	rules, owners := Rules{}, teams.Of(s)
	for _, service := range labeled {
		id := service.GetId()
		for _, name := range namesIn(service, workload.WithLabel) {
			other := partner(s, owners, service, name).GetId()
			rules.edit(id, func(r *Rule) { r.With = append(r.With, Partner{other, name, true}) })
			rules.edit(other, func(r *Rule) { r.Followed = true })
		}
		for _, name := range namesIn(service, workload.ApartLabel) {
			other := partner(s, owners, service, name).GetId()
			rules.edit(id, func(r *Rule) { r.addApart(Partner{other, name, true}) })
			rules.edit(other, func(r *Rule) { r.addApart(Partner{id, strings.ToLower(model.NameOf(service)), false}) })
		}
	}
	return rules
}

func (rules Rules) edit(id string, change func(*Rule)) {
	if id != "" {
		r := rules[id]
		change(&r)
		rules[id] = r
	}
}

func (r *Rule) addApart(p Partner) {
	if i := slices.IndexFunc(r.Apart, func(o Partner) bool { return o.Name == p.Name }); i >= 0 {
		r.Apart[i].Named = r.Apart[i].Named || p.Named
		return
	}
	r.Apart = append(r.Apart, p)
}

// partner returns the service with a name if it has the same stack and owner as the one that names it, and otherwise
// nil. A label must not restrict where the services of others run.
func partner(s *store.Snapshot, owners teams.Owners, service *api.Service, name string) *api.Service {
	other := s.Service(s.IDByName(model.Services, name))
	stackOf := func(v *api.Service) string { return stackname.OfService(v.GetSpec().GetAnnotations()) }
	isPeer := other != nil && other != service && owners.Stack(name) == owners.Stack(model.NameOf(service))
	if !isPeer || !stackname.Same(stackOf(other), stackOf(service)) {
		return nil
	}
	return other
}

// Concerns reports whether an event may change the rules, which were those given before it.
func (rules Rules) Concerns(e model.Event) bool {
	old, _ := e.Old.(*api.Service)
	updated, _ := e.New.(*api.Service)
	if len(rules) == 0 {
		return Labeled(updated)
	}
	if e.Table != model.Services {
		return teams.Concerns(e)
	}
	was, is := old.GetSpec().GetAnnotations().GetLabels(), updated.GetSpec().GetAnnotations().GetLabels()
	return old == nil || updated == nil ||
		slices.ContainsFunc([]string{workload.WithLabel, workload.ApartLabel, stackname.Label},
			func(key string) bool { return was[key] != is[key] })
}
