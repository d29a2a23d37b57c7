package admission

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

func checkRoutes(ctx context.Context, tx *store.Tx) error {
	return eachService(func(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
		return checkServiceRoutes(ctx, s, old, service, tx.Now())
	})(ctx, tx)
}

// checkServiceRoutes refuses a service whose routes the router could not serve, also in a rollback. A fault that the
// stored service has blocks no other change. old is nil for a new service.
func checkServiceRoutes(ctx context.Context, s *store.Snapshot, old, service *api.Service, now time.Time) error {
	if !routes.Labeled(service) {
		return nil
	}
	name := model.NameOf(service)
	if !routes.Settings().Get(s).GetEnabled() {
		if routes.Labeled(old) || restores(ctx) {
			return nil
		}
		return model.Errorf(model.Precondition, "service %s: label %s needs the HTTPS router: an admin can run `skep https enable`",
			name, routes.Label)
	}
	var had []string
	if routes.Labeled(old) {
		for _, f := range faultsOf(s, routes.Preview(s, old, nil), now) {
			had = append(had, f.Err.Error())
		}
	}
	for _, f := range faultsOf(s, routes.Preview(s, service, yieldsTo(s, service)), now) {
		if !slices.Contains(had, f.Err.Error()) {
			return model.Errorf(model.KindOf(f.Err), "service %s: %v", name, f.Err)
		}
	}
	return nil
}

// yieldsTo returns which services will give their routes to one that a running deployment has, or nil if none will.
func yieldsTo(s *store.Snapshot, service *api.Service) func(*api.Service) bool {
	d := deployments.Records().Get(s, stackname.FromLabel(service.GetSpec().GetAnnotations()))
	isDeployed := d != nil && d.GetEnded() == nil && !deployments.Omits(d, service)
	if !isDeployed || !gitsource.TakesRoutes(d.GetStack(), d.GetPerson().GetWho(), d.GetOptions().GetPrune()) {
		return nil
	}
	return func(other *api.Service) bool { return deployments.Omits(d, other) }
}

// checkRouteSecrets refuses to remove a secret that a route uses, or to give it a value that the router cannot use.
func checkRouteSecrets(_ context.Context, tx *store.Tx) error {
	var names []string
	for _, e := range tx.Events() {
		if e.Table == model.Secrets && (e.Kind != model.Update || model.NameOf(e.Old) != model.NameOf(e.New)) { // not only its labels
			names = append(names, model.NameOf(cmp.Or(e.Old, e.New)))
		}
	}
	s := tx.Snapshot()
	if len(names) == 0 || !routes.Settings().Get(s).GetEnabled() {
		return nil
	}
	owners := teams.Of(s)
	for _, site := range routes.SitesOf(s, s.ServicesWithLabel(routes.UsersLabel, routes.CertificateLabel)...) {
		for _, f := range faultsOf(s, site, tx.Now()) {
			candidates := routes.SecretNames(owners, site.Service.GetSpec().GetAnnotations(), f.Secret)
			i := slices.IndexFunc(candidates, func(name string) bool { return slices.Contains(names, name) })
			switch {
			case i < 0:
			case s.IDByName(model.Secrets, candidates[i]) == "":
				return model.Invalidf("secret '%s' is in use by the following service: %s", candidates[i], site.Name())
			default:
				return model.Invalidf("service %s: %v", site.Name(), f.Err)
			}
		}
	}
	return nil
}

// faultsOf returns the faults of a site, including those of its own certificate.
func faultsOf(s *store.Snapshot, site routes.Site, now time.Time) []routes.Fault {
	if secret := site.CertificateSecret; secret != nil {
		data := secret.GetSpec().GetData()
		err := cmp.Or(certs.CheckOwn(data, site.Hosts()), certs.CheckNotForUI(data, routes.UIHost(s)), certs.CheckValidity(data, now))
		if err != nil {
			return append(site.Faults, routes.Fault{
				Secret: site.Certificate, Err: model.Invalidf("label %s: secret %s: %v", routes.CertificateLabel, model.NameOf(secret), err),
			})
		}
	}
	return site.Faults
}
