package pki

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
)

// A leader whose clock was a year ahead forgot all nodes that had been removed, and their
// certificates were good again under the next leader.
func TestForgetRemoved(t *testing.T) {
	now := time.Date(2026, 11, 27, 12, 0, 0, 0, time.UTC)
	c := &api.Cluster{BlacklistedCertificates: map[string]*api.BlacklistedCertificate{"unknown": {}}}
	for i := range alwaysRemembered - 1 {
		c.BlacklistedCertificates[fmt.Sprint(i)] = &api.BlacklistedCertificate{Expiry: timestamppb.New(now.Add(time.Duration(i) * time.Hour))}
	}
	if ForgetRemoved(c, now.AddDate(1, 0, 0)) || len(c.GetBlacklistedCertificates()) != alwaysRemembered {
		t.Errorf("by a clock that is a year ahead %d are left", len(c.GetBlacklistedCertificates()))
	}
	for i := range 3 {
		c.BlacklistedCertificates[fmt.Sprint("more", i)] = &api.BlacklistedCertificate{Expiry: timestamppb.New(now.AddDate(2, 0, 0))}
	}
	if ForgetRemoved(c, now) {
		t.Error("nodes were forgotten whose certificates are good")
	}
	if !ForgetRemoved(c, now.Add(expiredFor+90*time.Minute)) || c.BlacklistedCertificates["0"] != nil ||
		c.BlacklistedCertificates["1"] != nil ||
		c.BlacklistedCertificates["2"] == nil || c.BlacklistedCertificates["unknown"] == nil {
		t.Errorf("%d are left, want all but the two that ended more than a week ago", len(c.GetBlacklistedCertificates()))
	}
	if ForgetRemoved(nil, now) {
		t.Error("without a cluster there is something to forget")
	}
}
