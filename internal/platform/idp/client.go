// Package idp talks to OpenID Connect providers: it reads their configuration and keys, redeems codes, and has go-oidc
// verify ID tokens. What a token permits is left to core/access/signin.
//
// A Verifier owns the cached keys, and is safe for concurrent use. Nothing runs between calls.
package idp

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/time/rate"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	requestTimeout   = 8 * time.Second
	maxResponseBytes = 1 << 20
	// Every forged token makes go-oidc fetch the keys again. Beyond this rate, requests wait and share one fetch.
	requestsPerSecond, requestBurst = 1, 10
	// A sign-in takes up to two requests. Beyond this rate they wait, or fail if their timeout would pass first.
	signInRequestsPerSecond, signInRequestBurst = 20, 100
)

// NewClient returns an HTTP client for a provider. It uses only HTTPS, also after a redirect, and bounds the duration,
// size and rate of its requests.
func NewClient(p *skepv1.IdentityProvider) *http.Client {
	return newClient(p, rate.NewLimiter(requestsPerSecond, requestBurst))
}

// newSignInClient returns a client for the requests that carry a code, a secret or an access token. It follows no
// redirect. Its rate is separate, so that anonymous callers with invented codes cannot delay the reading of keys.
func newSignInClient(p *skepv1.IdentityProvider) *http.Client {
	client := newClient(p, rate.NewLimiter(signInRequestsPerSecond, signInRequestBurst))
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return client
}

func newClient(p *skepv1.IdentityProvider, pace *rate.Limiter) *http.Client {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if len(p.GetCa()) > 0 {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM(p.GetCa()) // an empty pool trusts no server
	}
	return &http.Client{Timeout: requestTimeout, Transport: boundedTransport{
		next: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableKeepAlives: true},
		pace: pace,
	}}
}

type boundedTransport struct {
	next http.RoundTripper
	pace *rate.Limiter
}

// RoundTrip implements [http.RoundTripper].
func (t boundedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return nil, errors.New("a provider must use HTTPS")
	}
	if err := t.pace.Wait(r.Context()); err != nil {
		return nil, err
	}
	resp, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponseBytes)
	return resp, nil
}

// Discover reads the configuration of the provider with an issuer.
func Discover(ctx context.Context, client *http.Client, issuer string) (*oidc.Provider, error) {
	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, client), issuer)
	if mismatch, ok := errors.AsType[*oidc.IssuerMismatchError](err); ok {
		return nil, fmt.Errorf("the provider at %s has the issuer %.200q, which must be given exactly", issuer, mismatch.Discovered)
	}
	if err != nil { // it can contain a whole error page
		return nil, fmt.Errorf("read the configuration of %s: %#.300q", issuer, err.Error())
	}
	return provider, nil
}
