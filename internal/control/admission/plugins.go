package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// validatePlugin rejects what a service with the runtime "plugin" cannot have.
func validatePlugin(spec *api.ServiceSpec) error {
	p := imagespec.PluginOf(spec.GetTask())
	if p == nil {
		return nil
	}
	name, err := p.LocalName()
	c, r := spec.GetTask().GetContainer(), spec.GetTask().GetResources().GetLimits()
	switch {
	case err != nil:
		return err
	case spec.GetGlobal() == nil:
		return model.Invalidf("plugins must use global mode")
	case len(spec.GetTask().GetNetworks())+len(spec.GetEndpoint().GetPorts())+len(c.GetSecrets())+len(c.GetConfigs()) > 0,
		len(c.GetMounts()) > 1:
		return model.Invalidf("plugin %s cannot have networks, ports, mounts, secrets or configs: use its settings instead", name)
	case r.GetNanoCpus()+r.GetMemoryBytes()+c.GetPidsLimit() > 0:
		return model.Invalidf("plugin %s cannot have limits: remove them", name)
	}
	return nil
}

// checkPlugin rejects a second service for a plugin's name, and a change between a plugin and containers.
func checkPlugin(_ context.Context, s *store.Snapshot, old, service *api.Service) error {
	p := imagespec.PluginOf(service.GetSpec().GetTask())
	if old != nil && (p == nil) != (imagespec.PluginOf(old.GetSpec().GetTask()) == nil) {
		return model.Invalidf("the runtime of service %s cannot be changed: create another service", service.GetSpec().GetAnnotations().GetName())
	}
	if p == nil {
		return nil
	}
	name, _ := p.LocalName() // validatePlugin has checked it
	for other := range s.Whole().Services() {
		if theirs := imagespec.PluginOf(other.GetSpec().GetTask()); theirs != nil && other.GetId() != service.GetId() {
			if taken, _ := theirs.LocalName(); taken == name {
				return model.Errorf(model.Exists, "plugin %s is installed by service %s already: use `skep plugin upgrade`, or another name",
					name, other.GetSpec().GetAnnotations().GetName())
			}
		}
	}
	return nil
}

// checkPluginRemoval lets only admins remove a plugin, on which the services of all teams may depend.
func checkPluginRemoval(ctx context.Context, s *store.Snapshot, e model.Event) error {
	old, _ := e.Old.(*api.Service)
	if _, stays := e.New.(*api.Service); stays || imagespec.PluginOf(old.GetSpec().GetTask()) == nil {
		return nil
	}
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role >= users.Admin {
		return err
	}
	return users.NeedsAdmin(who.GetWho(), access.Role, "the removal of a plugin")
}
