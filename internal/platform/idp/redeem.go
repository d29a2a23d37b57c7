package idp

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// maxCodeBytes bounds what an anonymous caller can have sent to a provider.
	maxCodeBytes = 16 << 10
	// userInfoTimeout is short, because a sign-in may succeed without the response.
	userInfoTimeout = 4 * time.Second
)

// errorCode matches the error codes of OAuth that are safe to show.
var errorCode = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,64}$`)

// AuthorizationEndpoint returns the HTTPS URL at which people sign in with a provider. Its errors are Unavailable.
func (v *Verifier) AuthorizationEndpoint(ctx context.Context, p *skepv1.IdentityProvider, now time.Time) (string, error) {
	provider, err := v.remote(p).discover(ctx, now)
	if err != nil {
		return "", unavailable(p, "cannot read the configuration")
	}
	endpoint := provider.Endpoint().AuthURL
	if !isHTTPS(endpoint) {
		return "", unavailable(p, "finds no HTTPS sign-in page in the configuration")
	}
	return endpoint, nil
}

func isHTTPS(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Hostname() != "" && u.User == nil
}

// Redeem exchanges a code for an ID token, verifies that as Verify does, and adds the claims of UserInfo. The secret is
// empty for a public client. Its errors are Denied or Unavailable, and quote only the provider's error code.
func (v *Verifier) Redeem(ctx context.Context, p *skepv1.IdentityProvider, secret string, code *skepv1.AuthorizationCode,
	now time.Time,
) (signin.Token, error) {
	isComplete := code.GetCode() != "" && code.GetVerifier() != "" && code.GetRedirectUri() != ""
	switch {
	case !signin.ForPeople(p):
		return signin.Token{}, model.Errorf(model.Denied, "provider %s is for CI jobs: sign in with the job's ID token", p.GetName())
	case !isComplete || len(code.GetCode())+len(code.GetVerifier())+len(code.GetRedirectUri()) > maxCodeBytes:
		return signin.Token{}, model.Errorf(model.Denied, "the code of provider %s is incomplete or too long: sign in again", p.GetName())
	}
	r := v.remote(p)
	provider, err := r.discover(ctx, now)
	if err != nil {
		return signin.Token{}, unavailable(p, "cannot read the configuration")
	}
	config := oauth2.Config{ClientID: p.GetClientId(), ClientSecret: secret, Endpoint: provider.Endpoint(), RedirectURL: code.GetRedirectUri()}
	config.Endpoint.AuthStyle = authStyle(provider, secret)
	tokens, err := config.Exchange(oidc.ClientContext(ctx, r.signIns), code.GetCode(), oauth2.VerifierOption(code.GetVerifier()))
	if err != nil {
		return signin.Token{}, explainRedemption(p, err)
	}
	raw, _ := tokens.Extra("id_token").(string)
	if raw == "" {
		return signin.Token{}, model.Errorf(model.Denied,
			"provider %s returned no ID token: have an admin allow its client the scope openid", p.GetName())
	}
	return v.verifyTokens(ctx, p, tokenPair{id: raw, access: tokens.AccessToken, isRedeemed: true}, now)
}

// authStyle returns how the client identifies itself. Trying both ways, as oauth2 would, can use up the code.
func authStyle(provider *oidc.Provider, secret string) oauth2.AuthStyle {
	var config struct {
		Methods []string `json:"token_endpoint_auth_methods_supported"`
	}
	_ = provider.Claims(&config) // without a list, the default is client_secret_basic
	onlyPost := slices.Contains(config.Methods, "client_secret_post") && !slices.Contains(config.Methods, "client_secret_basic")
	if secret == "" || onlyPost {
		return oauth2.AuthStyleInParams
	}
	return oauth2.AuthStyleInHeader
}

func explainRedemption(p *skepv1.IdentityProvider, err error) error {
	refusal, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok || refusal.Response.StatusCode >= http.StatusInternalServerError || refusal.Response.StatusCode == http.StatusTooManyRequests {
		return unavailable(p, "cannot redeem the code at the token endpoint")
	}
	reason := refusal.ErrorCode
	if !errorCode.MatchString(reason) {
		reason = "no error code"
	}
	advice := "have an admin check the client's ID, secret and redirect URIs: " +
		"`skep sso rotate " + p.GetName() + " --client-secret-file FILE` replaces the secret, and `skep sso add --replace` the ID"
	switch {
	case reason == "invalid_grant":
		advice = "it may be used or expired, so sign in again"
	case !p.GetHasSecret():
		advice = "if its client has a secret, have an admin add that with `skep sso add --replace --client-secret-file`"
	}
	return model.Errorf(model.Denied, "provider %s refused the code (%s): %s", p.GetName(), reason, advice)
}

// VerifyWithUserInfo is like Verify, and adds the claims that the provider's UserInfo endpoint returns for an access token
// that matches the ID token's at_hash. Otherwise, or if that endpoint fails, the token has only its own claims, and
// says so.
func (v *Verifier) VerifyWithUserInfo(ctx context.Context, p *skepv1.IdentityProvider, raw, accessToken string,
	now time.Time,
) (signin.Token, error) {
	return v.verifyTokens(ctx, p, tokenPair{id: raw, access: accessToken}, now)
}

// tokenPair is an ID token and an optional access token.
type tokenPair struct {
	id, access string
	// isRedeemed is true if both come from one response of the provider, and not from a caller.
	isRedeemed bool
}

// belongTogether reports whether the access token was issued with the verified ID token. That of another client could
// yield the claims that its owner has configured.
func (t tokenPair) belongTogether(signed *oidc.IDToken) bool {
	if signed.AccessTokenHash == "" {
		return t.isRedeemed
	}
	return signed.VerifyAccessToken(t.access) == nil
}

func (v *Verifier) verifyTokens(ctx context.Context, p *skepv1.IdentityProvider, tokens tokenPair, now time.Time) (signin.Token, error) {
	r := v.remote(p)
	provider, err := r.discover(ctx, now)
	if err != nil {
		return signin.Token{}, unreachable(p)
	}
	token, signed, err := verify(ctx, provider, p, tokens.id, now)
	if err != nil || tokens.access == "" || !signin.ForPeople(p) || provider.UserInfoEndpoint() == "" {
		return token, err
	}
	if !tokens.belongTogether(signed) || len(tokens.access) > maxCodeBytes {
		token.LacksUserInfo = true
		return token, nil
	}
	info, ok := r.readUserInfo(ctx, provider, tokens.access)
	if !ok {
		token.LacksUserInfo = true
		return token, nil
	}
	return token.WithUserInfo(info), nil
}

func (r *remote) readUserInfo(ctx context.Context, provider *oidc.Provider, accessToken string) (_ signin.Claims, ok bool) {
	ctx, cancel := context.WithTimeout(oidc.ClientContext(ctx, r.signIns), userInfoTimeout)
	defer cancel()
	info, err := provider.UserInfo(ctx, oauth2.StaticTokenSource(&oauth2.Token{AccessToken: accessToken}))
	var payload json.RawMessage
	if err != nil || info.Claims(&payload) != nil {
		return nil, false
	}
	claims, err := signin.ParseClaims(payload)
	return claims, err == nil
}
