package pki

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
)

const (
	// alwaysRemembered is how many removed nodes stay blacklisted regardless of the time. A leader
	// whose clock is far ahead considers every certificate expired, and if it pruned them all, the
	// next leader would readmit those nodes. This many entries take about 100 KiB.
	alwaysRemembered = 2000
	// expiredFor is how long ago a certificate must have expired before its entry is pruned.
	expiredFor = 7 * 24 * time.Hour
)

// Blacklisted returns the entry that makes the swarm reject a removed node's certificate until
// it expires.
func Blacklisted(n *api.Node) *api.BlacklistedCertificate {
	entry := new(api.BlacklistedCertificate)
	if certs, err := ParseCerts(n.GetCertificate().GetCertificate()); err == nil {
		entry.Expiry = timestamppb.New(certs[0].NotAfter)
	}
	return entry
}

// ForgetRemoved prunes the blacklist of c down to alwaysRemembered entries and reports whether
// it changed. It removes only entries whose certificates expired more than expiredFor ago,
// earliest expiry first.
func ForgetRemoved(c *api.Cluster, now time.Time) bool {
	removed := c.GetBlacklistedCertificates()
	excess := len(removed) - alwaysRemembered
	if excess <= 0 {
		return false
	}
	ended := slices.DeleteFunc(slices.Collect(maps.Keys(removed)), func(id string) bool {
		expiry := removed[id].GetExpiry()
		return expiry == nil || now.Sub(expiry.AsTime()) <= expiredFor
	})
	slices.SortFunc(ended, func(a, b string) int {
		return removed[a].GetExpiry().AsTime().Compare(removed[b].GetExpiry().AsTime())
	})
	ended = ended[:min(excess, len(ended))]
	for _, id := range ended {
		delete(removed, id)
	}
	return len(ended) > 0
}
