package server

import (
	"crypto/rand"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/access/pki"
)

// tls returns the TLS configuration for users. It accepts any client certificate, which is then verified per
// request, because a TLS alert cannot explain a rejection.
func (u *userServer) tls() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: apiProtocols(),
		ClientAuth: tls.RequestClientCert, GetCertificate: u.certificate,
	}
}

// admit extends the TLS configuration of a tcp host to accept the swarm's users as well.
func (u *userServer) admit(config *tls.Config) *tls.Config {
	if u == nil {
		return config
	}
	k := u.known.Load()
	if k == nil {
		return config
	}
	config = config.Clone()
	if config.ClientCAs == nil {
		config.ClientAuth = tls.RequestClientCert // any client may connect, but users are still identified
		return config
	}
	config.ClientCAs = config.ClientCAs.Clone()
	config.ClientCAs.AddCert(k.root.Certs[0])
	return config
}

// Covers implements Users.
func (u *userServer) Covers(host string) bool {
	hasTLSHost := !u.cfg.Clear && slices.ContainsFunc(u.cfg.Hosts, func(h string) bool { return strings.HasPrefix(h, "tcp://") })
	if !hasTLSHost {
		return true
	}
	files := u.cfg.TLSFiles()
	pair, err := readKeyPair(files.Cert, files.Key)
	return err == nil && pair.Leaf.VerifyHostname(host) == nil
}

// serverCert is a server certificate of this manager, with the root and host names that it was issued for.
type serverCert struct {
	tls   tls.Certificate
	root  *pki.Root
	hosts []string
	until time.Time // when the next one is due
}

// certificate returns a server certificate for the managers' known host names and the connection's local
// address.
func (u *userServer) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	k := u.known.Load()
	if k == nil {
		return nil, errors.New("the swarm has no users")
	}
	hosts := slices.Clone(k.hosts)
	if local, _, err := net.SplitHostPort(hello.Conn.LocalAddr().String()); err == nil {
		hosts = append(hosts, local)
	}
	now := u.cfg.Now()
	had := u.server.Load()
	if had != nil && string(had.root.CertPEM) == string(k.root.CertPEM) && now.Before(had.until) {
		if !slices.ContainsFunc(hosts, func(host string) bool { return !slices.Contains(had.hosts, host) }) {
			return &had.tls, nil
		}
		hosts = append(hosts, had.hosts...) // other addresses of this machine among them
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)
	certPEM, keyPEM, err := k.root.IssueServer(rand.Reader, now, hosts)
	if err != nil {
		return nil, err
	}
	next := &serverCert{root: k.root, hosts: hosts, until: now.Add(pki.ServerLife / 2)}
	next.tls, err = tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	u.server.Store(next)
	return &next.tls, nil
}
