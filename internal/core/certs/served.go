// Package certs decides which certificates the HTTPS router needs, and what to do next to obtain and renew them.
package certs

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Served returns the certificates that routers need for the claims, including responses to pending TLS-ALPN-01
// challenges, and the thumbprint of the ACME account key. The result depends only on resources and on the claims.
func Served(_ *store.Snapshot, _ []routes.Claim) (certificates []*skepv1.RouterCertificate, thumbprint string) {
	return nil, ""
}

// Status describes the certificate of a claim at a time.
func Status(_ *store.Snapshot, c routes.Claim, _ time.Time) *skepv1.CertificateStatus {
	return &skepv1.CertificateStatus{Host: c.Host, State: "none"}
}
