package deployments

import (
	"io"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Dependencies says which services of a stack depend on which, by name.
type Dependencies map[string][]string

// DependenciesOf returns the dependencies in the files from which the services of a stack were last deployed.
func DependenciesOf(s *store.Snapshot, stack string) Dependencies {
	all := Dependencies{}
	for _, d := range Histories().Get(s, stack).GetDependencies() {
		all[d.GetService()] = d.GetDependsOn()
	}
	return all
}

// Needs returns a service and all that it depends on, also indirectly.
func (d Dependencies) Needs(service string) []string {
	list := []string{service}
	for i := 0; i < len(list); i++ {
		for _, name := range d[list[i]] {
			if !slices.Contains(list, name) {
				list = append(list, name)
			}
		}
	}
	return list
}

// NoteDependencies records the dependencies of the services of a deployment that has a summary. Its definitions lack
// those on the services that it leaves out, which stay as they are known.
func NoteDependencies(tx *store.Tx, random io.Reader, run *skepv1.Deployment, definitions []*skepv1.ServiceDefinition) error {
	s, stack := tx.Snapshot(), run.GetStack()
	all := DependenciesOf(s, stack)
	maps.DeleteFunc(all, func(name string, _ []string) bool { return s.IDByName(model.Services, name) == "" })
	isDeployed := func(name string) bool { return !slices.Contains(run.GetOptions().GetKeep(), name) }
	for _, definition := range definitions {
		list := slices.DeleteFunc(all[definition.GetName()], isDeployed)
		for _, dependency := range definition.GetDependencies() {
			list = append(list, dependency.GetName())
		}
		all[definition.GetName()] = list
	}
	return EditHistory(tx, random, stack, func(h *skepv1.DeploymentHistory) {
		h.Dependencies = nil
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if len(all[name]) > 0 {
				h.Dependencies = append(h.Dependencies, &skepv1.ServiceDependencies{Service: name, DependsOn: all[name]})
			}
		}
	})
}
