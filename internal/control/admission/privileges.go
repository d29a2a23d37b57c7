package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

func checkPrivileges(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	return CheckPrivileges(ctx, s, old.GetSpec(), service.GetSpec())
}

// CheckPrivileges rejects creating or changing a service with access to its hosts, unless the user is an admin or has
// grants for it. old is nil for a new service.
func CheckPrivileges(ctx context.Context, s *store.Snapshot, old, spec *api.ServiceSpec) error {
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role >= users.Admin {
		return err
	}
	needs := hostNeedsOf(s, access.Scope, old, spec)
	if needs.setting == "" {
		return nil
	}
	refusal := users.NeedsAdmin(who.GetWho(), access.Role, "a service with "+needs.setting)
	switch {
	case needs.obstacle != nil:
		return model.Errorf(model.Denied, "%v: %v", refusal, needs.obstacle)
	case len(needs.grants) > 0:
		return model.Errorf(model.Denied, "%v, unless an admin runs %s", refusal, needs.grants.Commands())
	}
	return refusal
}

// checkNetworkPrivileges rejects creating a network that connects tasks to their hosts' networks, unless the user is an
// admin.
func checkNetworkPrivileges(ctx context.Context, s *store.Snapshot, e model.Event) error {
	n, ok := e.New.(*api.Network)
	if !ok || e.Old != nil {
		return nil
	}
	driver := n.GetSpec().GetDriverConfig()
	by := admissionrules.NetworkNeedsAdmin(driver.GetName(), driver.GetOptions(), n.GetSpec().GetNetwork() != "")
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || by == "" || access.Role >= users.Admin {
		return err
	}
	return users.NeedsAdmin(who.GetWho(), access.Role, "a network with "+by)
}

// checkUnclassified rejects a network, secret or config with a field that has no class, unless the user is an admin.
// CheckPrivileges does that for services.
func checkUnclassified(ctx context.Context, s *store.Snapshot, e model.Event) error {
	var fields []string
	switch o := e.New.(type) {
	case *api.Network:
		fields = admissionrules.UnclassifiedFields(o.GetSpec())
	case *api.Secret:
		fields = admissionrules.UnclassifiedFields(o.GetSpec())
	case *api.Config:
		fields = admissionrules.UnclassifiedFields(o.GetSpec())
	}
	if len(fields) == 0 {
		return nil
	}
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role >= users.Admin {
		return err
	}
	return users.NeedsAdmin(who.GetWho(), access.Role, "a "+e.Table.String()+" with the setting "+fields[0])
}
