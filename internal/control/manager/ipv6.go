package manager

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// noteIPv6 makes the services of a network that has gained IPv6 wait for that network. Its change wakes them.
func (n *networking) noteIPv6(old, updated *api.Network, s *store.Snapshot) {
	if netspec.IPv6Subnet(old) != "" || netspec.IPv6Subnet(updated) == "" {
		return
	}
	for service := range s.Services() {
		n.waiting[waiter{model.Services, service.GetId()}] = updated.GetId()
	}
}

// allocateIPv6 adds to a service's changes the IPv6 addresses of the tasks that joined the ingress network before it had
// IPv6. Their nodes configure the addresses without a restart. touched has the tasks that are in changes already.
func (c *services) allocateIPv6(v serviceView, changes []model.Change, touched map[string]bool, now time.Time) ([]model.Change, error) {
	ingress := c.net.latest.IngressNetwork()
	for _, t := range v.tasks {
		if !alloc.AwaitsIPv6(t, ingress) {
			continue
		}
		change := model.Change{Kind: model.Update, Object: t}
		if touched[t.GetId()] || fitting(append(changes, change)) <= len(changes) {
			c.wakes.set(v.id, now)
			break
		}
		edited, err := c.net.TaskIPv6(t)
		if err != nil {
			return changes, err
		}
		change.Object = edited
		changes = append(changes, change)
	}
	return changes, nil
}
