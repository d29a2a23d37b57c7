package convert

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

func storePlugin(s *swarm.RuntimeSpec) *api.ContainerSpec {
	p := imagespec.Plugin{Remote: s.Remote, Name: s.Name, Env: clone(s.Env), Disabled: s.Disabled}
	for _, one := range s.Privileges {
		if one != nil {
			p.Privileges = append(p.Privileges, imagespec.PluginPrivilege(*one))
		}
	}
	return p.Container()
}

func dockerPlugin(p *imagespec.Plugin) *swarm.RuntimeSpec {
	s := &swarm.RuntimeSpec{Remote: p.Remote, Name: p.Name, Env: clone(p.Env), Disabled: p.Disabled}
	for _, one := range p.Privileges {
		s.Privileges = append(s.Privileges, new(swarm.RuntimePrivilege(one)))
	}
	return s
}
