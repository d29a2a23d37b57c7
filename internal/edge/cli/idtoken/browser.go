package idtoken

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/platform/idp"
)

// browserTimeout is how long a person has to sign in.
const browserTimeout = 10 * time.Minute

// Grant is the result of a sign-in in a browser. Its code works once, for the swarm or for Redeem.
type Grant struct {
	Code *skepv1.AuthorizationCode

	config      oauth2.Config
	client      *http.Client
	hasUserInfo bool
}

// FromBrowser has a person sign in at a provider, by the authorization code flow with PKCE. It passes the link to open,
// and receives the redirect on loopback, which the caller closes.
func FromBrowser(
	ctx context.Context, p *skepv1.IdentityProvider, nonce string, loopback net.Listener, open func(string),
) (*Grant, error) {
	client := idp.NewClient(p)
	provider, err := idp.Discover(ctx, client, p.GetIssuer())
	if err != nil {
		return nil, fmt.Errorf("%w: check your connection to it, and try again", err)
	}
	callbackPath := signin.CallbackPath(p)
	config := oauth2.Config{
		ClientID: p.GetClientId(), Endpoint: provider.Endpoint(), RedirectURL: "http://" + loopback.Addr().String() + callbackPath,
		Scopes: append([]string{oidc.ScopeOpenID, "email", "profile"}, p.GetScopes()...),
	}
	config.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	// The system would also open a file or a program.
	if page, err := url.Parse(config.Endpoint.AuthURL); err != nil || page.Scheme != "https" {
		return nil, fmt.Errorf("its sign-in page %q does not use HTTPS: ask its administrator", config.Endpoint.AuthURL)
	}
	state, verifier := rand.Text(), oauth2.GenerateVerifier()
	open(config.AuthCodeURL(state, oidc.Nonce(nonce), oauth2.S256ChallengeOption(verifier)))
	query, err := awaitRedirect(ctx, loopback, callbackPath, state)
	if err != nil {
		return nil, err
	}
	if err := checkRedirect(query, p.GetIssuer()); err != nil {
		return nil, err
	}
	code := &skepv1.AuthorizationCode{Code: query.Get("code"), Verifier: verifier, RedirectUri: config.RedirectURL}
	return &Grant{Code: code, config: config, client: client, hasUserInfo: provider.UserInfoEndpoint() != ""}, nil
}

// Redeem exchanges the code of a public client, and returns a request with the tokens.
func (g *Grant) Redeem(ctx context.Context) (*skepv1.SignInRequest, error) {
	tokens, err := g.config.Exchange(oidc.ClientContext(ctx, g.client), g.Code.GetCode(), oauth2.VerifierOption(g.Code.GetVerifier()))
	if err != nil {
		return nil, fmt.Errorf("request the token: %#.300q: unless %s is a public client, have an admin add its secret with "+
			"`skep sso add --replace --client-secret-file`, and write a new login file", err.Error(), g.config.ClientID)
	}
	text, _ := tokens.Extra("id_token").(string)
	req := new(skepv1.SignInRequest)
	req.Token, err = Read(strings.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("read its ID token: %w", err)
	}
	if g.hasUserInfo && len(req.GetToken())+len(tokens.AccessToken) <= maxBytes {
		req.AccessToken = tokens.AccessToken
	}
	return req, nil
}

func checkRedirect(query url.Values, issuer string) error {
	switch {
	case query.Has("iss") && query.Get("iss") != issuer: // RFC 9207: the code must not go to another provider
		return fmt.Errorf("the response came from %.200q instead: ask an admin for a new login file", query.Get("iss"))
	case query.Get("code") == "":
		return fmt.Errorf("it returned the error %.100q (%.200q): try again, or have an admin run `skep sso ls --check`",
			query.Get("error"), query.Get("error_description"))
	}
	return nil
}

// awaitRedirect returns the query of the first request that has a state. Any web page can send others, so they do not end
// the wait.
func awaitRedirect(ctx context.Context, loopback net.Listener, callbackPath, state string) (url.Values, error) {
	queries := make(chan url.Values, 1) // later ones are dropped
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+callbackPath, func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.URL.Query().Get("state")), []byte(state)) != 1 {
			http.Error(w, "This page belongs to another sign-in. Open the link that skep login has printed.", http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		_, _ = io.WriteString(w, "You can close this page. skep login shows the result.\n") // the sign-in continues without it
		select {
		case queries <- r.URL.Query():
		default:
		}
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(loopback) }()
	defer server.Close() //nolint:errcheck // the result does not depend on it
	select {
	case query := <-queries:
		grace, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = server.Shutdown(grace) // completes the page; browsers also keep spare connections open
		return query, nil
	case err := <-failed:
		return nil, fmt.Errorf("wait for the browser: %w", err)
	case <-time.After(browserTimeout):
		return nil, errors.New("the browser did not return within ten minutes: run `skep login` again")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
