package routes

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
)

// Claim is a host name that the routers serve, and that therefore needs a certificate.
type Claim struct {
	// Host is as ParseHost returns it.
	Host string
	// Service is the name of a service that uses the host.
	Service string
	// Own is the name in the label skep.https.certificate; empty if Skep obtains the certificate. Secret is that
	// secret, or nil if it does not exist.
	Own    string
	Secret *api.Secret
	// Tenant is the team or stack that owns the service, as teams.Owners.Tenant returns it. It may order WeeklyLimit
	// certificates for new names within a week; zero means no limit.
	Tenant      string
	WeeklyLimit int
}

// Claims returns one claim for each host that the routers serve, sorted by host. It is empty while HTTPS is disabled.
func Claims(s *store.Snapshot) []Claim {
	if !Settings().Get(s).GetEnabled() {
		return nil
	}
	var out []Claim
	for v := range s.Services() {
		a := v.GetSpec().GetAnnotations()
		spec, _ := Parse(a.GetLabels()) // no routes after an error
		for _, host := range spec.Hosts() {
			out = append(out, Claim{Host: host, Service: a.GetName(), Own: spec.Certificate})
		}
	}
	slices.SortFunc(out, func(a, b Claim) int { return cmp.Compare(a.Host, b.Host) })
	return slices.CompactFunc(out, func(a, b Claim) bool { return a.Host == b.Host })
}
