package deploy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file limits a deployment to some services of its files.

// checkOnly returns an error if Options.Only or Options.Except names a service that the files lack.
func (p *Deployment) checkOnly() error {
	var keys []string
	for _, s := range p.stack.Services {
		keys = append(keys, s.Key)
	}
	for _, name := range p.o.Only {
		if !slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool { return isNamed(s, name) }) {
			return fmt.Errorf("--service %s: the files have no such service, or its profile is not active: choose from %s",
				name, strings.Join(keys, ", "))
		}
	}
	for _, name := range p.o.Except {
		isInactive := slices.Contains(p.stack.Inactive, name) || slices.Contains(p.stack.Inactive, compose.ServiceName(p.stack.Name, name))
		if !p.o.Unattended && !isInactive && !slices.ContainsFunc(p.stack.Services, func(s compose.Service) bool { return isNamed(s, name) }) {
			return fmt.Errorf("--except %s: the files have no such service: choose from %s", name, strings.Join(keys, ", "))
		}
	}
	return nil
}

// isNamed reports whether a name is that of a service in the files or in the swarm.
func isNamed(s compose.Service, name string) bool { return s.Key == name || s.Spec.Name == name }

// leavesOut reports whether the deployment does not concern a service.
func (p *Deployment) leavesOut(s compose.Service) bool {
	isAmong := func(names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return isNamed(s, name) })
	}
	return len(p.o.Only) > 0 && !isAmong(p.o.Only) || isAmong(p.o.Except)
}

// keyInFiles returns the key of the first service that matches, also among those that are left out, or "".
func (p *Deployment) keyInFiles(match func(compose.Service) bool) string {
	for _, list := range [][]compose.Service{p.stack.Services, p.leftOut} {
		if i := slices.IndexFunc(list, match); i >= 0 {
			return list[i].Key
		}
	}
	return ""
}

// narrow removes the services that are left out, the dependencies on them, and the secrets and configs that only they use.
// It follows the conversion of bind mounts, which depends on how all services use them.
func (p *Deployment) narrow() {
	if len(p.o.Only) == 0 && len(p.o.Except) == 0 {
		return
	}
	var others []string
	for _, s := range p.stack.Services {
		if p.leavesOut(s) {
			others, p.leftOut = append(others, s.Key), append(p.leftOut, s)
			p.stack.Inactive = append(p.stack.Inactive, s.Spec.Name)
		}
	}
	isOther := func(key string) bool { return slices.Contains(others, key) }
	p.stack.Services = slices.DeleteFunc(p.stack.Services, p.leavesOut)
	p.stack.Binds = slices.DeleteFunc(p.stack.Binds, func(b compose.Bind) bool { return isOther(b.Service) })
	var secrets []*swarm.SecretReference
	var configs []*swarm.ConfigReference
	for i := range p.stack.Services {
		s := &p.stack.Services[i]
		s.After, s.AfterEnd = slices.DeleteFunc(s.After, isOther), slices.DeleteFunc(s.AfterEnd, isOther)
		s.Optional = slices.DeleteFunc(s.Optional, isOther)
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil {
			secrets, configs = append(secrets, c.Secrets...), append(configs, c.Configs...)
		}
	}
	p.stack.Secrets = slices.DeleteFunc(p.stack.Secrets, func(s compose.Secret) bool {
		return !slices.ContainsFunc(secrets, func(r *swarm.SecretReference) bool { return r.SecretName == s.Spec.Name })
	})
	p.stack.Configs = slices.DeleteFunc(p.stack.Configs, func(c compose.Config) bool {
		return !slices.ContainsFunc(configs, func(r *swarm.ConfigReference) bool { return r.ConfigName == c.Spec.Name })
	})
}
