package proxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// challengeProtocol is the ALPN protocol of TLS-ALPN-01 (RFC 8737). With a colon, it prefixes the names of the
	// certificates that answer this challenge.
	challengeProtocol = "acme-tls/1"
	// challengePath precedes the token of an HTTP-01 challenge (RFC 8555).
	challengePath = "/.well-known/acme-challenge/"
)

func (p *Proxy) tlsConfig() *tls.Config {
	placeholder := sync.OnceValues(newPlaceholder)
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"h2", "http/1.1"},
		// Of the suites of TLS 1.2, only those with forward secrecy and authenticated encryption.
		CipherSuites: []uint16{
			tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
			tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
			tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		},
		// Without a certificate, the handshake fails with the alert unrecognized_name.
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			t, host := p.table.Load(), strings.ToLower(hello.ServerName)
			c := t.certificate(host)
			if c == nil && t.challenged[host] {
				return placeholder()
			}
			return c, nil
		},
		GetConfigForClient: p.configForClient,
	}
}

// newPlaceholder returns the self-signed certificate for hosts that have none, and a pending HTTP-01 challenge. It lets a
// proxy that redirects to HTTPS fetch the response. At other times, browsers get no warning that users could dismiss.
func newPlaceholder() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Skep placeholder"}, NotBefore: time.Now().AddDate(0, 0, -1), NotAfter: time.Now().AddDate(10, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

func isChallenge(hello *tls.ClientHelloInfo) bool {
	return slices.Equal(hello.SupportedProtos, []string{challengeProtocol})
}

// challengeConfig returns the configuration that answers a TLS-ALPN-01 challenge.
func (t *table) challengeConfig(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	pair := t.certificates[challengeProtocol+":"+strings.ToLower(hello.ServerName)]
	if pair == nil {
		return nil, errors.New("no challenge is pending for this name")
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{challengeProtocol}, Certificates: []tls.Certificate{pair.parsed},
		SessionTicketsDisabled: true,
	}, nil
}

// covers reports whether the certificate of a connection is valid for a normalized host.
func (t *table) covers(state *tls.ConnectionState, host string) bool {
	if strings.EqualFold(state.ServerName, host) {
		return true
	}
	c := t.certificate(strings.ToLower(state.ServerName))
	return c != nil && c.Leaf.VerifyHostname(host) == nil
}

// challengeResponse returns the response to an HTTP-01 challenge; ok is false for any other request.
func (t *table) challengeResponse(r *http.Request, host string) (response string, ok bool) {
	token, ok := strings.CutPrefix(r.URL.Path, challengePath)
	if !ok || t.sites[host] == nil && !t.isUI(host) || r.Method != http.MethodGet && r.Method != http.MethodHead {
		return "", false
	}
	response, ok = t.Challenges[host+"/"+token]
	return response, ok
}
