package deploy

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file handles a dependency that becomes healthy only when a later service runs. Docker Compose starts that service
// anyway, unless its condition is service_healthy.

// stallTimeout is how long a dependency may be starting before a deployment suspects that it needs a later service.
const stallTimeout = 20 * time.Second

// errStalled ends the wait for a dependency whose health is not required.
var errStalled = errors.New("it has started, but is not healthy")

// stall limits the wait of a new service for a dependency that is starting.
type stall struct {
	// advice names the service that the dependency may need, and the change to the files.
	advice string
	// limit is how long the dependency may be starting; zero if its health is required.
	limit time.Duration
	since time.Time // when it was first seen starting
}

// newStall returns the stall for a service's wait for a dependency, or nil if the service exists already. Most
// dependencies are merely slow, and their dependents would crash without them. So the wait is short only if the
// dependency has the address of a missing service.
func (p *Deployment) newStall(s compose.Service, dependency string) *stall {
	if !p.missing(s) || slices.Contains(s.AfterEnd, dependency) {
		return nil
	}
	needed, limit := s.Key, p.o.Timeout/2
	if i := slices.IndexFunc(p.stack.Services, func(other compose.Service) bool { return p.needs(dependency, other) }); i >= 0 {
		needed, limit = p.stack.Services[i].Key, min(limit, stallTimeout)
	}
	if !slices.Contains(s.Optional, dependency) {
		limit = 0
	}
	return &stall{
		limit:  limit,
		advice: fmt.Sprintf("if it needs %s to become healthy, remove %s from services.%s.depends_on", needed, dependency, s.Key),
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

// checkStall adds the advice to the progress of a dependency that stays unhealthy. If its health is not required, the
// wait ends at the limit, or when its first task is stopped.
func (w *watch) checkStall(p *skepv1.RolloutProgress, now time.Time) error {
	s, stopped := w.stall, !w.starts.stopped.IsZero()
	if s == nil || p.GetRunning() > 0 || p.GetStarting() == 0 && !stopped {
		return nil
	}
	if s.since.IsZero() {
		s.since = now
	}
	switch waited := now.Sub(s.since); {
	case s.limit > 0 && (stopped || waited >= s.limit):
		return fmt.Errorf("%w: %s", errStalled, s.advice)
	case stopped || waited >= stallTimeout:
		w.progress.state += "; " + s.advice
	}
	return nil
}
