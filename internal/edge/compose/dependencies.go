package compose

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/core/https/routes"
)

// dependencies are the depends_on keys of all services.
type dependencies map[string]types.DependsOnConfig

// takeDependencies removes the depends_on keys from the services of a model. The loader searches them for cycles along
// every path, which takes exponential time.
func takeDependencies(services any) (dependencies, error) {
	all, _ := services.(map[string]any)
	out := dependencies{}
	for name, one := range all {
		service, _ := one.(map[string]any)
		if service["depends_on"] == nil {
			continue
		}
		var on types.DependsOnConfig
		if err := loader.Transform(service["depends_on"], &on); err != nil {
			return nil, fmt.Errorf("services.%s.depends_on: %w", name, err)
		}
		out[name] = on
		delete(service, "depends_on")
	}
	return out, nil
}

// restore adds the dependencies to a project, and rejects unknown services and cycles.
func (d dependencies) restore(p *types.Project) error {
	for _, services := range []types.Services{p.Services, p.DisabledServices} {
		for name, c := range services {
			c.DependsOn = d[name]
			services[name] = c
		}
	}
	done := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(p.Services)) {
		if err := d.check(p, []string{name}, done); err != nil {
			return err
		}
	}
	return nil
}

// check follows the dependencies of the last service of a path. It visits each service once.
func (d dependencies) check(p *types.Project, path []string, done map[string]bool) error {
	name := path[len(path)-1]
	if done[name] {
		return nil
	}
	for _, on := range slices.Sorted(maps.Keys(d[name])) {
		_, active := p.Services[on]
		inactive, known := p.DisabledServices[on]
		switch i := slices.Index(path, on); {
		case i >= 0:
			return fmt.Errorf("services.%s.depends_on: dependency cycle detected: %s -> %s", name, strings.Join(path[i:], " -> "), on)
		case active:
			if err := d.check(p, append(slices.Clip(path), on), done); err != nil {
				return err
			}
		case !known:
			return fmt.Errorf("services.%s.depends_on: the files have no service %q: define it, or remove the dependency", name, on)
		case d[name][on].Required:
			return fmt.Errorf("services.%s.depends_on: service %s is not active: add --profile %s, or write required: false", name,
				on, inactive.Profiles[0])
		}
	}
	done[name] = true
	return nil
}

// dependOn records the services that this one waits for. A task with a health check counts as running only when it
// is healthy, so service_started also waits for health, but does not require it.
func (s *Service) dependOn(at string, c types.ServiceConfig) error {
	for _, key := range slices.Sorted(maps.Keys(c.DependsOn)) {
		on := c.DependsOn[key]
		optional := !on.Required
		switch on.Condition {
		case types.ServiceConditionStarted, "":
			optional = true
		case types.ServiceConditionHealthy:
		case types.ServiceConditionCompletedSuccessfully:
			s.AfterEnd = append(s.AfterEnd, key)
		default:
			return fmt.Errorf("%s.depends_on.%s.condition: %q is not known", at, key, on.Condition)
		}
		s.After = append(s.After, key)
		if optional {
			s.Optional = append(s.Optional, key)
		}
	}
	return nil
}

// awaited reports whether another service waits for this one to complete. If so, it runs once; by default a swarm
// restarts tasks that exit.
func awaited(p *types.Project, name string) bool {
	for _, services := range []types.Services{p.Services, p.DisabledServices} {
		for _, c := range services {
			if c.DependsOn[name].Condition == types.ServiceConditionCompletedSuccessfully {
				return true
			}
		}
	}
	return false
}

// isSetup reports whether a service with a plain depends_on on it is a step such as a migration. A server may have
// `restart: "no"` too, so the rest of the files must agree: nothing shows that it serves, a service that restarts depends
// on it, and it has a dependency or shares its image, unlike a database or a cache.
func isSetup(p *types.Project, c types.ServiceConfig) bool {
	if !neverRestarts(c) || showsServing(c) || awaited(p, c.Name) {
		return false
	}
	isNeeded, sharesImage := false, false
	for _, services := range []types.Services{p.Services, p.DisabledServices} {
		for name, other := range services {
			on, dependsOnIt := other.DependsOn[c.Name]
			if on.Condition == types.ServiceConditionHealthy { // its image has a health check
				return false
			}
			isNeeded = isNeeded || dependsOnIt && !neverRestarts(other)
			sharesImage = sharesImage || name != c.Name && haveSameImage(c, other)
		}
	}
	return isNeeded && (sharesImage || len(c.DependsOn) > 0)
}

func neverRestarts(c types.ServiceConfig) bool {
	if c.Deploy != nil && c.Deploy.RestartPolicy != nil {
		return c.Deploy.RestartPolicy.Condition == "none"
	}
	return c.Restart == types.RestartPolicyNo
}

// showsServing reports whether a service has a port, a route or a health check.
func showsServing(c types.ServiceConfig) bool {
	hasRoute := c.Deploy != nil && c.Deploy.Labels[routes.Label] != ""
	isChecked := c.HealthCheck != nil && !c.HealthCheck.Disable
	return len(c.Ports)+len(c.Expose) > 0 || hasRoute || isChecked
}

func haveSameImage(a, b types.ServiceConfig) bool {
	if a.Build != nil && b.Build != nil {
		return a.Build.Context == b.Build.Context
	}
	return a.Image != "" && a.Image == b.Image
}
