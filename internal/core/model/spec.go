package model

import "github.com/skep-dev/skep/api"

// IsJob reports whether a service is a replicated or global job.
func IsJob(spec *api.ServiceSpec) bool {
	return spec.GetReplicatedJob() != nil || spec.GetGlobalJob() != nil
}

// NetworksOf returns the networks that a service's tasks attach to.
func NetworksOf(spec *api.ServiceSpec) []*api.NetworkAttachmentConfig {
	if networks := spec.GetTask().GetNetworks(); len(networks) > 0 {
		return networks
	}
	return spec.GetNetworks() //nolint:staticcheck // old clients still send the deprecated list
}

// TemplateOf returns the spec of a service's tasks, with the networks of [NetworksOf].
func TemplateOf(spec *api.ServiceSpec) *api.TaskSpec {
	return withNetworks(spec.GetTask(), NetworksOf(spec))
}

// SpecOf returns the spec of a task, with its networks. Docker and versions before 0.24.1 left those of the deprecated
// list out of it.
func SpecOf(t *api.Task) *api.TaskSpec {
	if len(t.GetSpec().GetNetworks()) > 0 {
		return t.GetSpec()
	}
	var networks []*api.NetworkAttachmentConfig
	for _, a := range t.GetNetworks() {
		if !Ingress(a.GetNetwork()) {
			networks = append(networks, &api.NetworkAttachmentConfig{
				Target: a.GetNetwork().GetId(), Aliases: a.GetAliases(), DriverAttachmentOpts: a.GetDriverAttachmentOpts(),
			})
		}
	}
	return withNetworks(t.GetSpec(), networks)
}

// withNetworks returns a spec that lists networks unchanged, and otherwise a copy with the given ones.
func withNetworks(spec *api.TaskSpec, networks []*api.NetworkAttachmentConfig) *api.TaskSpec {
	if spec != nil && len(spec.GetNetworks()) == 0 && len(networks) > 0 {
		spec = Clone(spec)
		spec.Networks = networks
	}
	return spec
}

// PublishesIngress reports whether a service publishes a port in the routing mesh.
func PublishesIngress(spec *api.ServiceSpec) bool {
	for _, p := range spec.GetEndpoint().GetPorts() {
		if p.GetPublishMode() == api.PortConfig_INGRESS {
			return true
		}
	}
	return false
}

// UsesSecret reports whether a container refers to the secret with an ID.
func UsesSecret(c *api.ContainerSpec, id string) bool {
	for _, ref := range c.GetSecrets() {
		if ref.GetSecretId() == id {
			return true
		}
	}
	return false
}

// UsesConfig reports whether a container refers to the config with an ID.
func UsesConfig(c *api.ContainerSpec, id string) bool {
	for _, ref := range c.GetConfigs() {
		if ref.GetConfigId() == id {
			return true
		}
	}
	return false
}

// Replicas returns how many tasks a replicated service has.
func Replicas(s *api.ServiceSpec) uint32 { return uint32(min(s.GetReplicated().GetReplicas(), 1<<31)) }
