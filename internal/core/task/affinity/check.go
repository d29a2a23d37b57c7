package affinity

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// Check returns an error if the labels of a stored service can never hold together with those of the others.
func Check(s *store.Snapshot, service *api.Service) error {
	name := strings.ToLower(model.NameOf(service))
	switch spec := service.GetSpec(); {
	case spec.GetGlobal() != nil || spec.GetGlobalJob() != nil:
		return fmt.Errorf("the labels %s and %s do not apply to a global service: use placement constraints", workload.WithLabel,
			workload.ApartLabel)
	case slices.Contains(namesIn(service, workload.ApartLabel), name):
		return fmt.Errorf("label %s names the service itself: for one task per node, set max_replicas_per_node to 1", workload.ApartLabel)
	case slices.Contains(namesIn(service, workload.WithLabel), name):
		return fmt.Errorf("label %s names the service itself: name another one", workload.WithLabel)
	}
	with, apart := map[string][]string{}, map[string][]string{}
	for _, other := range s.ServicesWithLabel(workload.WithLabel, workload.ApartLabel) {
		if key := strings.ToLower(model.NameOf(other)); Labeled(other) {
			with[key], apart[key] = namesIn(other, workload.WithLabel), namesIn(other, workload.ApartLabel)
		}
	}
	for _, follower := range slices.Sorted(maps.Keys(with)) {
		needed := map[string]bool{}
		collect(with, follower, needed)
		if follower == name && needed[name] {
			return fmt.Errorf("label %s makes a cycle through %s, in which each service waits for another: remove it from one of them",
				workload.WithLabel, strings.Join(slices.Sorted(maps.Keys(needed)), ", "))
		}
		needed[follower] = true
		if !needed[name] {
			continue
		}
		for _, a := range slices.Sorted(maps.Keys(needed)) {
			if i := slices.IndexFunc(apart[a], func(b string) bool { return needed[b] }); i >= 0 {
				return fmt.Errorf("%s keeps %s and %s on different nodes, but %s of %s needs them on one: remove one of the labels",
					workload.ApartLabel, a, apart[a][i], workload.WithLabel, follower)
			}
		}
	}
	return nil
}

// collect adds the services that one must run with, directly or through others.
func collect(with map[string][]string, name string, found map[string]bool) {
	for _, next := range with[name] {
		if !found[next] {
			found[next] = true
			collect(with, next, found)
		}
	}
}

// ExistsIn returns a function that reports whether a snapshot has a service with a name.
func ExistsIn(s *store.Snapshot) func(name string) bool {
	return func(name string) bool { return s.Service(s.IDByName(model.Services, name)) != nil }
}

// Missing describes the names in a spec's labels that match no service.
func Missing(spec *api.ServiceSpec, exists func(name string) bool) []string {
	var list []string
	service := &api.Service{Spec: spec}
	for _, key := range []string{workload.WithLabel, workload.ApartLabel} {
		for _, name := range namesIn(service, key) {
			if !exists(name) {
				list = append(list, fmt.Sprintf("label %s names the service %s, which does not exist", key, name))
			}
		}
	}
	return list
}
