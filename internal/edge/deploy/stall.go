package deploy

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/verdict"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file handles a dependency that becomes healthy only when a later service runs. Docker Compose starts that service
// anyway, unless its condition is service_healthy.

// newStall returns the stall for a service's wait for a dependency, or nil if the service exists already. Most
// dependencies are merely slow, and their dependents would crash without them. So the wait is short only if the
// dependency has the address of a missing service.
func (p *Deployment) newStall(s compose.Service, dependency string) *verdict.Stall {
	if !p.missing(s) || slices.Contains(s.AfterEnd, dependency) {
		return nil
	}
	needed, limit := s.Key, cmp.Or(p.o.Timeout, DefaultTimeout)/2
	if i := slices.IndexFunc(p.stack.Services, func(other compose.Service) bool { return p.needs(dependency, other) }); i >= 0 {
		needed, limit = p.stack.Services[i].Key, min(limit, verdict.StallTimeout)
	}
	if !slices.Contains(s.Optional, dependency) {
		limit = 0
	}
	return &verdict.Stall{
		Limit:  limit,
		Advice: fmt.Sprintf("if it needs %s to become healthy, remove %s from services.%s.depends_on", needed, dependency, s.Key),
	}
}

// missing reports whether the deployment has yet to create a service.
func (p *Deployment) missing(s compose.Service) bool {
	return p.ids[s.Key] == "" && p.ready[s.Key].replaces == ""
}

// needs reports whether the health check, command or environment of a service has the address of a missing one: its name
// in a URL, or followed by a port. The name alone is often that of a database or a user.
func (p *Deployment) needs(key string, other compose.Service) bool {
	if p.ready[key] == nil || !p.missing(other) {
		return false
	}
	c := p.ready[key].spec.TaskTemplate.ContainerSpec
	if c == nil {
		return false
	}
	words := slices.Concat(c.Command, c.Args, c.Env)
	if c.Healthcheck != nil {
		words = append(words, c.Healthcheck.Test...)
	}
	aliases := countAliases(p.ready[other.Key].spec)
	return slices.ContainsFunc(hostInAddress.FindAllStringSubmatch(strings.Join(words, " "), -1), func(match []string) bool {
		host := match[1] + match[2]
		return host == other.Spec.Name || aliases[host] > 0
	})
}

var hostInAddress = regexp.MustCompile(`://(?:[^/@\s]*@)?([\w.-]+)|([\w.-]+)[: ]\d{2,5}\b`)
