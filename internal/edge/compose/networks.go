package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// Network is a network to create, or an external one that must exist.
type Network struct {
	Spec     network.CreateRequest
	External bool
}

// networks returns the networks that services use.
func (s *Stack) networks(p *types.Project) ([]Network, error) {
	used := map[string]bool{}
	for _, c := range p.Services {
		for _, key := range networkKeys(c) {
			used[key] = true
		}
	}
	var out []Network
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(used)) {
		config := p.Networks[key]
		if bool(config.External) && netspec.PredefinedNetwork(s.networkName(p, key)) {
			continue
		}
		one, err := s.network(p, key, config)
		out = append(out, one)
		errs = append(errs, err)
	}
	return out, errors.Join(errs...)
}

// networkKeys returns the networks of a service. A service that lists none uses the default network, unless it
// uses the host network or has networking disabled.
func networkKeys(c types.ServiceConfig) []string {
	switch {
	case c.NetworkMode == "host" || c.NetworkMode == "none":
		return nil
	case len(c.Networks) == 0:
		return []string{"default"}
	}
	return slices.Sorted(maps.Keys(c.Networks))
}

func (s *Stack) networkName(p *types.Project, key string) string {
	switch n := p.Networks[key]; {
	case n.Name == "":
		return s.scoped(key)
	case bool(n.External):
		return n.Name
	default:
		return withoutDots(n.Name)
	}
}

func (s *Stack) network(p *types.Project, key string, c types.NetworkConfig) (Network, error) {
	out := Network{External: bool(c.External), Spec: network.CreateRequest{Name: s.networkName(p, key)}}
	switch {
	case out.External:
		return out, nil
	case c.Driver != "" && c.Driver != "overlay" && c.Driver != "default" && c.Driver != "bridge":
		return out, fmt.Errorf("networks.%s.driver: a network of driver %s is on one machine only, "+
			"and services may run on several: leave the key driver out, or use network_mode: host", key, c.Driver)
	case c.EnableIPv4 != nil && !*c.EnableIPv4:
		return out, fmt.Errorf("networks.%s.enable_ipv4: networks of a swarm always have IPv4", key)
	case c.Driver == "default":
		c.Driver = ""
	case c.Driver == "bridge":
		if err := s.replaceBridge("networks."+key, &c); err != nil {
			return out, err
		}
	}
	out.Spec = network.CreateRequest{
		Name: out.Spec.Name, Driver: cmp.Or(c.Driver, "overlay"), Options: c.DriverOpts, Labels: s.labels(c.Labels),
		Attachable: c.Attachable, Internal: c.Internal, EnableIPv4: c.EnableIPv4, EnableIPv6: c.EnableIPv6,
	}
	if c.Ipam.Driver == "" && len(c.Ipam.Config) == 0 {
		return out, nil
	}
	out.Spec.IPAM = &network.IPAM{Driver: c.Ipam.Driver}
	var errs []error
	for i, pool := range c.Ipam.Config {
		if pool == nil {
			continue
		}
		at := fmt.Sprintf("networks.%s.ipam.config[%d]", key, i)
		config := network.IPAMConfig{
			Subnet:  parsed(&errs, at+".subnet", pool.Subnet, netip.ParsePrefix),
			IPRange: parsed(&errs, at+".ip_range", pool.IPRange, netip.ParsePrefix),
			Gateway: parsed(&errs, at+".gateway", pool.Gateway, netip.ParseAddr),
		}
		for _, name := range slices.Sorted(maps.Keys(pool.AuxiliaryAddresses)) {
			if config.AuxAddress == nil {
				config.AuxAddress = map[string]netip.Addr{}
			}
			config.AuxAddress[name] = parsed(&errs, at+".aux_addresses."+name, pool.AuxiliaryAddresses[name], netip.ParseAddr)
		}
		out.Spec.IPAM.Config = append(out.Spec.IPAM.Config, config)
	}
	return out, errors.Join(errs...)
}

// replaceBridge turns a bridge network into an overlay network. It refuses the options that restrict traffic, which an
// overlay network would ignore, and drops the other options of bridges.
func (s *Stack) replaceBridge(at string, c *types.NetworkConfig) error {
	note := []string{at + ".driver: an overlay network is created in place of a bridge, so that services reach each other on every node"}
	c.Driver, c.DriverOpts = "", maps.Clone(c.DriverOpts)
	for _, option := range slices.Sorted(maps.Keys(c.DriverOpts)) {
		name, ofBridges := strings.CutPrefix(option, "com.docker.network.bridge.")
		on, _ := strconv.ParseBool(c.DriverOpts[option]) // any other value means false
		var instead string
		switch {
		case !ofBridges:
			continue
		case name == "enable_icc" && !on:
			instead = "give the network the label " + netspec.ClosedLabel + "=true"
		case name == "enable_ip_masquerade" && !on:
			instead = "write internal: true"
		case name == "host_binding_ipv4" && c.DriverOpts[option] != "0.0.0.0":
			instead = "write the address into each port, as in 127.0.0.1:8080:80"
		}
		if instead != "" {
			return fmt.Errorf("%s.driver_opts: overlay networks do not have the option %s: %s", at, option, instead)
		}
		delete(c.DriverOpts, option)
		note = append(note, "the option "+option+" has no effect")
	}
	s.Notes = append(s.Notes, strings.Join(note, "; "))
	return nil
}

// parsed parses an optional address or prefix.
func parsed[T any](errs *[]error, at, text string, parse func(string) (T, error)) (none T) {
	if text == "" {
		return none
	}
	v, err := parse(text)
	if err != nil {
		*errs = append(*errs, fmt.Errorf("%s: %q is not an address: %w", at, text, err))
	}
	return v
}

// interfaceOption is Docker's attachment option that sets the interface name.
const interfaceOption = "com.docker.network.endpoint.ifname"

// attachments returns the networks that a service's tasks are in, under the service's
// name and its aliases.
func (s *Stack) attachments(p *types.Project, c types.ServiceConfig) []swarm.NetworkAttachmentConfig {
	if c.NetworkMode == "host" || c.NetworkMode == "none" {
		return []swarm.NetworkAttachmentConfig{{Target: c.NetworkMode}}
	}
	var out []swarm.NetworkAttachmentConfig
	for _, key := range networkKeys(c) {
		a := swarm.NetworkAttachmentConfig{Target: s.networkName(p, key)}
		if config := c.Networks[key]; config != nil {
			a.Aliases, a.DriverOpts = slices.Clone(config.Aliases), mapping(types.Mapping(config.DriverOpts))
			if config.InterfaceName != "" {
				a.DriverOpts = maps.Clone(a.DriverOpts)
				if a.DriverOpts == nil {
					a.DriverOpts = map[string]string{}
				}
				a.DriverOpts[interfaceOption] = config.InterfaceName
			}
		}
		if !netspec.PredefinedNetwork(a.Target) {
			if c.Networks[key].ServiceNameAliasEnabled() {
				a.Aliases = append(a.Aliases, c.Name)
			}
		}
		out = append(out, a)
	}
	slices.SortFunc(out, func(a, b swarm.NetworkAttachmentConfig) int { return cmp.Compare(a.Target, b.Target) })
	return out
}

// link adds the aliases under which other services link to a service. In a swarm an alias applies to a whole
// network, so it can refer to only one service.
func (s *Stack) link(p *types.Project) error {
	means := map[string]string{}
	for name := range p.Services {
		means[name] = name
	}
	for _, from := range slices.Sorted(maps.Keys(p.Services)) {
		for _, link := range p.Services[from].Links {
			to, alias, named := strings.Cut(link, ":")
			switch known := means[alias]; {
			case !named || known == to:
			case known != "":
				return fmt.Errorf("services.%s.links: the name %s means the service %s already, for all in its networks: choose another one for %s",
					from, alias, known, to)
			default:
				means[alias] = to
				s.alias(to, alias)
			}
		}
	}
	return nil
}

// alias adds a name to a service in all its networks.
func (s *Stack) alias(service, name string) {
	for _, one := range s.Services {
		if one.Key != service {
			continue
		}
		for i, a := range one.Spec.TaskTemplate.Networks {
			if !netspec.PredefinedNetwork(a.Target) {
				one.Spec.TaskTemplate.Networks[i].Aliases = append(a.Aliases, name)
			}
		}
	}
}

// CreateOptions returns the request that creates the network.
func (n Network) CreateOptions() client.NetworkCreateOptions {
	return client.NetworkCreateOptions{
		Driver: n.Spec.Driver, Options: n.Spec.Options, Labels: n.Spec.Labels, IPAM: n.Spec.IPAM, Attachable: n.Spec.Attachable,
		Internal: n.Spec.Internal, EnableIPv4: n.Spec.EnableIPv4, EnableIPv6: n.Spec.EnableIPv6,
	}
}
