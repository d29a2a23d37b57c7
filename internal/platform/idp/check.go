package idp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/signin"
)

// Check reads the configuration and the keys of a provider, and returns why it cannot be used.
func Check(ctx context.Context, p *skepv1.IdentityProvider) error {
	client := NewClient(p)
	provider, err := Discover(ctx, client, p.GetIssuer())
	if err != nil {
		return err
	}
	var config struct {
		KeysURL string `json:"jwks_uri"`
	}
	if err := provider.Claims(&config); err != nil {
		return fmt.Errorf("read the configuration of %s: %w", p.GetIssuer(), err)
	}
	if signin.ForPeople(p) && provider.Endpoint().AuthURL == "" {
		return fmt.Errorf("%s has no sign-in page for people, so it takes no client ID", p.GetIssuer())
	}
	if err := checkKeys(ctx, client, config.KeysURL); err != nil {
		return fmt.Errorf("read the keys of %s: %w", p.GetIssuer(), err)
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
