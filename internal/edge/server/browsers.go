package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
)

// browsers serves the web UI at the address of --ui-addr. It implements skepapi.Browsers.
type browsers struct {
	users   *userServer
	manager cluster.Manager
	// given is the configured certificate; if nil, the swarm's user CA issues one.
	given atomic.Pointer[tls.Certificate]
}

// serve serves the web UI at the configured address, if any, until ctx ends.
func (b *browsers) serve(ctx context.Context, group *errgroup.Group, handler http.Handler) error {
	cfg := b.users.cfg
	if cfg.UIAddr == "" {
		return nil
	}
	if err := b.read(cfg.TLSFiles()); err != nil {
		return err
	}
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if given := b.given.Load(); given != nil {
				return given, nil
			}
			return b.users.certificate(hello)
		},
	}
	protect := func(l net.Listener) net.Listener { return tls.NewListener(limitAnonymous(l), config) }
	handler = (&browserAuth{browsers: b}).gate(handler)
	return serveTCP(ctx, group, cfg, cfg.UIAddr, protect, withLimits{handler, maxBrowserHeaderBytes, idleTimeout})
}

// read loads the configured certificate.
func (b *browsers) read(files TLSFiles) error {
	if b.users.cfg.UIAddr == "" || files.Cert == "" {
		b.given.Store(nil)
		return nil
	}
	pair, err := readKeyPair(files.Cert, files.Key)
	if err != nil {
		return fmt.Errorf("read certificate for browsers: %w", err)
	}
	if len(namesOf(pair.Leaf)) == 0 {
		return model.Errorf(model.Invalid, "%s has no DNS name or IP address, so browsers reject it: create a certificate with a subjectAltName",
			files.Cert)
	}
	b.given.Store(&pair)
	return nil
}

// namesOf returns a certificate's DNS names and IP addresses.
func namesOf(cert *x509.Certificate) []string {
	names := append([]string{}, cert.DNSNames...)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

// Foreign returns why a Host header is rejected, or "" if the certificate covers it.
func (b *browsers) Foreign(host string) string {
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	if given := b.given.Load(); given != nil {
		if given.Leaf.VerifyHostname(name) == nil {
			return ""
		}
		return fmt.Sprintf("This page is not %s, but %s. An administrator can add the name to the certificate that the daemon has by --tlscert.",
			name, strings.Join(namesOf(given.Leaf), ", "))
	}
	if made := b.users.server.Load(); made != nil && made.tls.Leaf.VerifyHostname(name) == nil {
		return ""
	}
	return fmt.Sprintf("This page is not known as %s. An administrator can change that: skep ui link add NAME --manager %s", name, name)
}
