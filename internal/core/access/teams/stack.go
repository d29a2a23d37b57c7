package teams

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// StackOf returns the stack that a service's short names refer to, as its name spells it, or "" if it has none. That is
// the stack that owns it. The label of `docker stack deploy` counts only where it cannot name another tenant's stack:
// if the service has no owner, or if the label narrows the owner's stack, as shop_eu does for a team that has only shop.
func (o Owners) StackOf(a *api.Annotations) string {
	owner, deployed := o.Stack(a.GetName()), stackname.OfService(a)
	if len(deployed) >= len(owner) {
		return deployed
	}
	return a.GetName()[:len(owner)]
}
