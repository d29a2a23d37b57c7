package deploy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// noteRestarts names the new services without a restart policy, in files that give most services one. These are often
// setup steps, which Compose runs once.
func (p *Deployment) noteRestarts() {
	var keys []string
	withPolicy := 0
	for _, s := range p.stack.Services {
		job := s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil
		if s.Spec.TaskTemplate.RestartPolicy != nil {
			withPolicy++
		} else if !job && p.ready[s.Key].before == nil {
			keys = append(keys, "services."+s.Key)
		}
	}
	if len(keys) > 0 && 2*withPolicy > len(p.stack.Services) {
		p.warn(warning.Note, fmt.Sprintf("note: %s: a service without `restart` is restarted whenever it exits: "+
			"if it should run only once, add `restart: \"no\"`",
			strings.Join(keys, ", ")))
	}
}

// noteUnawaited names the services that look like migrations, and whose dependents wait only for their start. The files
// cannot say for sure, because a server may have `restart: "no"` too.
func (p *Deployment) noteUnawaited() {
	neverRestarts := func(s compose.Service) bool {
		policy := s.Spec.TaskTemplate.RestartPolicy
		return policy != nil && policy.Condition == swarm.RestartPolicyConditionNone
	}
	for _, s := range p.stack.Services {
		isJob := s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil
		if !neverRestarts(s) || isJob || p.runsOnce(s) {
			continue
		}
		needsIt := func(other compose.Service) bool { return slices.Contains(other.After, s.Key) && !neverRestarts(other) }
		if dependent := p.keyInFiles(needsIt); dependent != "" {
			p.warn(warning.Note, fmt.Sprintf("note: services.%s.depends_on: the deployment waits only for the start of %s, and does not see "+
				"a later failure: if that is a migration, write `%[2]s: {condition: service_completed_successfully}`", dependent, s.Key))
		}
	}
}
