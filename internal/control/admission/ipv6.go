package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkIPv6Ports rejects new and changed ports that are meant for IPv6 clients, while these could not reach them. Stored
// ones block neither another change nor a rollback: status reports them.
func checkIPv6Ports(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	why := ports.WithoutIPv6(s, old, service.GetSpec())
	if why == "" || restores(ctx) {
		return nil
	}
	return model.Errorf(model.Precondition, "service %s: %s: run `%s` as an administrator, or publish at an IPv4 address only",
		model.NameOf(service), why, netspec.EnableIPv6Command)
}
