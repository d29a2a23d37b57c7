package idp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
)

// Check reads the configuration and the keys of a provider, and returns why it cannot be used. The warnings name what
// may make sign-ins fail.
func Check(ctx context.Context, p *skepv1.IdentityProvider) (warnings []string, _ error) {
	client := NewClient(p)
	provider, err := Discover(ctx, client, p.GetIssuer())
	if err != nil {
		return nil, err
	}
	var config struct {
		KeysURL string `json:"jwks_uri"`
		Scopes  any    `json:"scopes_supported"` // sign-ins work even if it is malformed
	}
	if err := provider.Claims(&config); err != nil {
		return nil, fmt.Errorf("read the configuration of %s: %w", p.GetIssuer(), err)
	}
	if signin.ForPeople(p) && provider.Endpoint().AuthURL == "" {
		return nil, fmt.Errorf("%s has no sign-in page for people, so it takes no client ID", p.GetIssuer())
	}
	if err := checkKeys(ctx, client, config.KeysURL); err != nil {
		return nil, fmt.Errorf("read the keys of %s: %w", p.GetIssuer(), err)
	}
	listed, _ := config.Scopes.([]any)
	for _, scope := range p.GetScopes() {
		if len(listed) > 0 && !slices.Contains(listed, any(scope)) { // a provider need not list all
			warnings = append(warnings, fmt.Sprintf("it does not list the scope %s, and may refuse every sign-in: "+
				"if it does, repeat its `skep sso add` command with --replace and --scope= or other scopes", scope))
		}
	}
	return warnings, nil
}

// CheckSecret returns an error if a provider refuses a secret for its client. It redeems a code that does not exist, which
// some providers reject before they look at the secret.
func CheckSecret(ctx context.Context, p *skepv1.IdentityProvider, secret string) error {
	client := NewClient(p)
	provider, err := Discover(ctx, client, p.GetIssuer())
	if err != nil {
		return err
	}
	config := oauth2.Config{ClientID: p.GetClientId(), ClientSecret: secret, Endpoint: provider.Endpoint(), RedirectURL: signin.LoopbackURI(p)}
	config.Endpoint.AuthStyle = authStyle(provider, secret)
	_, err = config.Exchange(oidc.ClientContext(ctx, client), "skep-checks-the-secret", oauth2.VerifierOption(oauth2.GenerateVerifier()))
	refusal, isRefused := errors.AsType[*oauth2.RetrieveError](err)
	if isRefused && (refusal.ErrorCode == "invalid_client" || refusal.Response.StatusCode == http.StatusUnauthorized) {
		return errors.New("it refuses the new one")
	}
	return nil
}

func checkKeys(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", resp.StatusCode)
	}
	var set struct{ Keys []json.RawMessage }
	if err := json.NewDecoder(resp.Body).Decode(&set); err != nil {
		return err
	}
	if len(set.Keys) == 0 {
		return errors.New("it publishes none, but must sign tokens with an asymmetric key")
	}
	return nil
}
