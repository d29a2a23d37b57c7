package deploy

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/internal/core/warning"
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
