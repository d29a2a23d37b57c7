package claims

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// Conflicts describes the claims of a service that admission would refuse if they were new. They date from an earlier
// version, from an admin, or from a change of the nodes or the teams. The texts name nothing of another tenant.
func (t *Table) Conflicts(service *api.Service) (texts []string) {
	if len(t.owners.Stacks()) == 0 {
		return nil
	}
	for _, c := range slices.Concat(t.specPorts(service, service.GetSpec()), t.storedAddresses(service), images(service, service.GetSpec())) {
		switch c.Kind {
		case Port:
			if slices.ContainsFunc(t.Rivals(c), func(o Claim) bool { return o.Holder != nil && c.overlaps(o) }) {
				texts = append(texts, fmt.Sprintf("another team or stack has port %s on the same nodes, and can take it when a task restarts: "+
					"publish another port, or constrain the services to different nodes", c.Name))
			}
		case Addresses:
			if missing := t.Shortage(c); missing > 0 {
				texts = append(texts, fmt.Sprintf("the services on network %s may need %d more addresses than it has, so a task may find none: "+
					"remove services from it, or have an admin give it a larger subnet", c.Name, missing))
			}
		case Image:
			owner := stackname.ImageOwner(c.Name, t.owners.Stacks())
			if own := t.tenant(c); own != "" && owner != "" && t.owners.TenantOfStack(owner) != own && len(logins.Stacks(t.s, c.Name)) == 0 {
				texts = append(texts, fmt.Sprintf("image %s has no digest and the name of another stack, so service %s would run an image that "+
					"is built or loaded for that stack: deploy it with a digest", c.Name, model.NameOf(service)))
			}
		default: // an admin may share names, and `skep team show` lists that
		}
	}
	return texts
}
