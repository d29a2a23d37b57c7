package routes

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// DefaultWeeklyLimit is how many new names a team may order certificates for within a week, unless a grant says
// otherwise. All teams share the authority's limit for a domain.
const DefaultWeeklyLimit = 10

// ParseGrant is hostname.Parse for a grant, which may also be a wildcard for a top-level domain, such as *.internal.
func ParseGrant(text string) (string, error) {
	domain, wild := strings.CutPrefix(text, wildcard)
	if host, err := hostname.Parse("any." + domain); wild && err == nil {
		return WildcardFor(host), nil
	}
	return hostname.Parse(text)
}

// Grants returns the grants for the teams and stacks in the snapshot's scope.
func Grants(s *store.Snapshot) []*skepv1.HostGrant {
	owners := teams.Of(s)
	return slices.DeleteFunc(slices.Clone(owners.Policy().GetHosts()), func(g *skepv1.HostGrant) bool {
		return !slices.ContainsFunc(append(owners.Named(g.GetTeam()).GetStacks(), g.GetStack()), func(stack string) bool {
			return s.SeesName(stack + "_any")
		})
	})
}

// CheckOwners rejects a change of teams, users or grants that ends a route as a side effect. Only removing the grant of
// a host ends its routes. It also rejects a new grant of the web UI's name, which no service could use.
func CheckOwners(s *store.Snapshot, before teams.Owners) error {
	after, ui := teams.Of(s), UIHost(s)
	isOfUI := func(g *skepv1.HostGrant) bool { return g.GetHost() == ui }
	if slices.ContainsFunc(after.Policy().GetHosts(), isOfUI) && !slices.ContainsFunc(before.Policy().GetHosts(), isOfUI) {
		return checkReserved(ui, ui)
	}
	if !Settings().Get(s).GetEnabled() {
		return nil
	}
	for _, service := range labeled(s) {
		name := model.NameOf(service)
		spec, _ := Parse(service.GetSpec().GetAnnotations().GetLabels()) // no hosts after an error
		for _, host := range spec.Hosts() {
			revoked := slices.ContainsFunc(before.Policy().GetHosts(), func(g *skepv1.HostGrant) bool {
				return Covers(g.GetHost(), host) && !slices.ContainsFunc(after.Policy().GetHosts(), func(kept *skepv1.HostGrant) bool {
					return kept.GetHost() == g.GetHost() && Grantee(kept) == Grantee(g)
				})
			})
			if revoked || checkGrant(before, name, host) != nil || checkGrant(after, name, host) == nil {
				continue
			}
			return model.Errorf(model.Precondition, "service %s would no longer be served at %s: first remove that route, or grant the host "+
				"to its stack (skep https grant '%[2]s' --stack %s)", name, host, cmp.Or(after.StackOf(service.GetSpec().GetAnnotations()), name))
		}
		if err := checkAuthOwners(s, name, spec.Auth, before, after); err != nil {
			return err
		}
		for written := range strings.FieldsSeq(spec.Users + " " + spec.Certificate) {
			had, _ := findSecret(s.Whole(), before, service.GetSpec().GetAnnotations(), "", written) // nil after an error
			if has, _ := findSecret(s.Whole(), after, service.GetSpec().GetAnnotations(), "", written); had != nil && has == nil {
				return model.Errorf(model.Precondition, "the routes of service %s use secret %s, which would belong to another team or to none: "+
					"first give the service a secret of its own stack", name, model.NameOf(had))
			}
		}
	}
	return nil
}

// Covers reports whether the host of a grant includes a host. Unlike in a route, a wildcard stands for any number of
// labels.
func Covers(grant, host string) bool {
	return grant == host || Wildcard(grant) && strings.HasSuffix(host, grant[1:])
}

// Grantee returns the team or stack of a grant in the form that teams.Owners.Grants takes.
func Grantee(g *skepv1.HostGrant) string {
	if g.GetTeam() != "" {
		return teams.Prefix + g.GetTeam()
	}
	return g.GetStack()
}

// CheckGrants rejects grants of different tenants that have a host in common.
func CheckGrants(owners teams.Owners) error {
	tenant := func(g *skepv1.HostGrant) string {
		if g.GetTeam() != "" {
			return Grantee(g)
		}
		return cmp.Or(owners.TenantOfStack(g.GetStack()), g.GetStack())
	}
	grants := owners.Policy().GetHosts()
	for _, outer := range grants {
		for _, inner := range grants {
			if Covers(outer.GetHost(), inner.GetHost()) && tenant(outer) != tenant(inner) {
				return model.Invalidf("host %s of %s overlaps %s of %s: a host can have only one owner, so narrow or remove one grant",
					inner.GetHost(), teams.Describe(inner.GetTeam(), inner.GetStack()),
					outer.GetHost(), teams.Describe(outer.GetTeam(), outer.GetStack()))
			}
		}
	}
	return nil
}

// granted reports whether a host is granted to the service with a name, and whether it is granted at all.
func granted(owners teams.Owners, service, host string) (own, taken bool) {
	covering := slices.Clone(owners.HostGrants(host))
	for _, domain, more := strings.Cut(host, "."); more; _, domain, more = strings.Cut(domain, ".") {
		covering = append(covering, owners.HostGrants(wildcard+domain)...)
	}
	return slices.ContainsFunc(covering, func(g *skepv1.HostGrant) bool { return owners.Grants(Grantee(g), service) }), len(covering) > 0
}

// checkGrant returns why the service with a name may not use a host, or nil. A service of a team or of a scoped user
// needs a grant, and no service may use what is granted to others.
func checkGrant(owners teams.Owners, service, host string) error {
	own, taken := granted(owners, service, host)
	switch {
	case own:
		return nil
	case taken:
		return model.Errorf(model.Denied, "host %s is granted to another team or stack: choose another name", host)
	case owners.Tenant(service) == "":
		return nil
	}
	team, stack := owners.Team(service).GetName(), owners.Stack(service)
	flag := "--stack " + stack
	if team != "" {
		flag = "--team " + team
	}
	return model.Errorf(model.Denied, "host %s is not granted to %s: an admin can run `skep https grant '%[1]s' %[3]s`",
		host, teams.Describe(team, stackname.Key(stack)), flag)
}

// weeklyLimit returns the highest limit in the grants for the service with a name, which has a tenant.
func weeklyLimit(owners teams.Owners, service string) int {
	var limit uint32
	for _, g := range owners.Policy().GetHosts() {
		if g.GetNewPerWeek() > limit && owners.Grants(Grantee(g), service) {
			limit = g.GetNewPerWeek()
		}
	}
	return int(cmp.Or(limit, DefaultWeeklyLimit))
}
