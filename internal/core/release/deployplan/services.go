package deployplan

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/store"
)

// service is one service of a deployment. It is never modified.
type service struct {
	*skepv1.ServiceDefinition
	spec *api.ServiceSpec
	// before is the spec that the service had when this leader began with the deployment, or nil.
	before *api.ServiceSpec
	// addressed are the hosts whose addresses it has.
	addressed map[string]bool
}

func servicesOf(s *store.Snapshot, run *skepv1.Deployment) ([]*service, error) {
	definitions := deployments.Definitions(s, run)
	if len(definitions) != len(run.GetServices()) {
		return nil, model.Errorf(model.Internal, "the swarm has lost the services of the deployment: deploy again")
	}
	list := []*service{}
	for _, definition := range definitions {
		spec := new(api.ServiceSpec)
		if err := proto.Unmarshal(definition.GetSpec(), spec); err != nil {
			return nil, model.Wrap(model.Internal, err, "read service "+definition.GetName())
		}
		before := s.Service(s.IDByName(model.Services, definition.GetName())).GetSpec()
		list = append(list, &service{ServiceDefinition: definition, spec: spec, before: before, addressed: addressedBy(spec)})
	}
	return list, nil
}

// service returns the service of the deployment with a name, or nil.
func (d *decision) service(name string) *service {
	if at := slices.IndexFunc(d.memory.services, func(s *service) bool { return s.GetName() == name }); at >= 0 {
		return d.memory.services[at]
	}
	return nil
}

func (d *decision) isDeployed(name string) bool {
	return deployments.ServiceOf(d.run, name).GetServiceId() != ""
}

// next returns the first service that is not deployed and whose dependencies are, or nil. If one of those needs another
// such service, that one comes first.
func (d *decision) next() *service {
	isDeployed := map[string]bool{}
	for _, s := range d.run.GetServices() {
		isDeployed[s.GetName()] = s.GetServiceId() != ""
	}
	var ready []*service
	for _, s := range d.memory.services {
		waits := slices.ContainsFunc(s.GetDependencies(), func(on *dependency) bool { return !isDeployed[on.GetName()] })
		if !isDeployed[s.GetName()] && !waits {
			ready = append(ready, s)
		}
	}
	if len(ready) == 0 {
		return nil
	}
	for _, s := range ready {
		if slices.ContainsFunc(ready[0].GetDependencies(), func(on *dependency) bool { return d.needs(on.GetName(), s) }) {
			return s
		}
	}
	return ready[0]
}

type dependency = skepv1.ServiceDefinition_Dependency

// isMissing reports whether the deployment has yet to create a service.
func (d *decision) isMissing(s *service) bool {
	return s.GetReplaces() == "" && !d.isDeployed(s.GetName())
}

var hostInAddress = regexp.MustCompile(`://(?:[^/@\s]*@)?([\w.-]+)|([\w.-]+)[: ]\d{2,5}\b`)

// addressedBy returns the hosts whose address is in the health check, command or environment of a spec: a name in a URL,
// or followed by a port. The name alone is often that of a database or a user.
func addressedBy(spec *api.ServiceSpec) map[string]bool {
	c, hosts := spec.GetTask().GetContainer(), map[string]bool{}
	words := strings.Join(slices.Concat(c.GetCommand(), c.GetArgs(), c.GetEnv(), c.GetHealthcheck().GetTest()), " ")
	for _, match := range hostInAddress.FindAllStringSubmatch(words, -1) {
		hosts[match[1]+match[2]] = true
	}
	return hosts
}

// needs reports whether a service has the address of a missing one.
func (d *decision) needs(name string, other *service) bool {
	if !d.isMissing(other) {
		return false
	}
	hosts := []string{other.GetName()}
	for _, network := range other.spec.GetTask().GetNetworks() {
		hosts = append(hosts, network.GetAliases()...)
	}
	addressed := d.service(name).addressed
	return slices.ContainsFunc(hosts, func(host string) bool { return addressed[host] })
}

// stallOf returns the stall for a service's wait for a dependency, or nil if the service exists already. Most
// dependencies are merely slow, and their dependents would crash without them. So the wait is short only if the
// dependency has the address of a missing service.
func (d *decision) stallOf(s *service, on *dependency) *verdict.Stall {
	if !d.isMissing(s) || on.GetCompletes() {
		return nil
	}
	needed, limit := s, d.timeout()/2
	if at := slices.IndexFunc(d.memory.services, func(other *service) bool { return d.needs(on.GetName(), other) }); at >= 0 {
		needed, limit = d.memory.services[at], min(limit, verdict.StallTimeout)
	}
	if !on.GetOptional() {
		limit = 0
	}
	const advice = "if it needs %s to become healthy, remove %s from services.%s.depends_on"
	return &verdict.Stall{Limit: limit, Advice: fmt.Sprintf(advice, needed.GetKey(), d.service(on.GetName()).GetKey(), s.GetKey())}
}
