package admission

import (
	"fmt"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// portKey identifies a published port.
type portKey struct {
	protocol api.PortConfig_Protocol
	port     uint32
}

// validateEndpoint checks the ports of one spec.
func validateEndpoint(e *api.EndpointSpec) error {
	published := make(map[portKey]bool)
	for _, p := range e.GetPorts() {
		ingress := p.GetPublishMode() == api.PortConfig_INGRESS
		if ingress && e.GetMode() == api.EndpointSpec_DNSRR {
			return model.Invalidf("EndpointSpec: port published with ingress mode can't be used with dnsrr mode")
		}
		if p.GetTargetPort() > 65535 || p.GetPublishedPort() > 65535 {
			return model.Invalidf("EndpointSpec: port %d:%d is not within 0-65535", p.GetPublishedPort(), p.GetTargetPort())
		}
		key := portKey{p.GetProtocol(), p.GetPublishedPort()}
		if key.port != 0 && published[key] {
			return model.Invalidf("EndpointSpec: duplicate published ports provided")
		}
		published[key] = true
	}
	return nil
}

// checkPorts refuses ports that another service's ingress ports, or for ingress ports
// any other service, already use.
func checkPorts(s *store.Snapshot, e *api.EndpointSpec, id string) error {
	wanted := make(map[portKey]api.PortConfig_PublishMode)
	for _, p := range e.GetPorts() {
		if p.GetPublishedPort() != 0 {
			wanted[portKey{p.GetProtocol(), p.GetPublishedPort()}] = p.GetPublishMode()
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	for other := range s.Whole().Services() {
		if other.GetId() == id {
			continue
		}
		for _, ports := range [][]*api.PortConfig{other.GetSpec().GetEndpoint().GetPorts(), other.GetEndpoint().GetPorts()} {
			for _, p := range ports {
				switch err := portConflict(wanted, p, nameIn(s, other)); {
				case err != nil && s.Sees(other):
					return err
				case err != nil:
					return model.Invalidf("%v: publish another port", err)
				}
			}
		}
	}
	return nil
}

func portConflict(wanted map[portKey]api.PortConfig_PublishMode, p *api.PortConfig, other string) error {
	mode, clash := wanted[portKey{p.GetProtocol(), p.GetPublishedPort()}]
	const host = api.PortConfig_HOST
	if !clash || p.GetPublishedPort() == 0 || (mode == host && p.GetPublishMode() == host) {
		return nil
	}
	as := "an ingress port"
	if p.GetPublishMode() == host {
		as = "a host-published port"
	}
	return model.Invalidf("port '%d' is already in use by %s as %s", p.GetPublishedPort(), other, as)
}

// nameIn describes a service for an error message, without naming it if it is outside the user's scope.
func nameIn(s *store.Snapshot, service *api.Service) string {
	if !s.Sees(service) {
		return "a service of another stack"
	}
	return fmt.Sprintf("service '%s' (%s)", service.GetSpec().GetAnnotations().GetName(), service.GetId())
}

// CheckService checks a valid spec against the rest of the state.
func CheckService(s *store.Snapshot, spec *api.ServiceSpec, id string) error {
	f := finder{s, s.Service(id)}
	if err := checkNetworks(f, spec); err != nil {
		return err
	}
	if err := checkPorts(s, spec.GetEndpoint(), id); err != nil {
		return err
	}
	c := spec.GetTask().GetContainer()
	if err := checkSecrets(f, c.GetSecrets()); err != nil {
		return err
	}
	return checkConfigs(f, c.GetConfigs())
}

func checkNetworks(f finder, spec *api.ServiceSpec) error {
	ingress := model.PublishesIngress(spec)
	for _, a := range model.NetworksOf(spec) {
		n, ok := f.find(model.Networks, a.GetTarget()).(*api.Network)
		if !ok {
			return model.NotFoundError("network", a.GetTarget())
		}
		name := n.GetSpec().GetAnnotations().GetName()
		none := netspec.MarkedPredefined(n) && name == "none"
		switch host := netspec.MarkedPredefined(n) && n.GetSpec().GetDriverConfig().GetName() == "host"; {
		case model.Ingress(n):
			return model.Invalidf("Service cannot be explicitly attached to the ingress network %q", name)
		case host && len(model.NetworksOf(spec)) > 1:
			return model.Invalidf("a service on the host network cannot be attached to other networks")
		case none && len(model.NetworksOf(spec)) > 1:
			return model.Invalidf("a service on the network none cannot be attached to other networks")
		case none && len(spec.GetEndpoint().GetPorts()) > 0:
			return model.Invalidf("EndpointSpec: a service on the network none cannot publish ports: remove them, or use another network")
		case host && ingress:
			return model.Invalidf("EndpointSpec: a service on the host network cannot publish ports with ingress mode: " +
				"it uses its nodes' ports directly")
		}
	}
	if ingress && f.s.IngressNetwork() == nil {
		return model.Errorf(model.Precondition, "service needs ingress network, but no ingress network is present")
	}
	return nil
}
