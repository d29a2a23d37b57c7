// Package idtoken obtains OpenID Connect ID tokens for `skep login`: from a file, from GitHub Actions, or from a person's
// sign-in in a browser. It leaves their verification to the swarm, and keeps no state. Its errors never contain a token.
package idtoken

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

// maxBytes is the size of the largest token that fits into a request to sign in.
const maxBytes = 30 << 10

// maxAttempts is how often a token is requested from an endpoint that is unavailable.
const maxAttempts = 4

var compactJWT = regexp.MustCompile(`^[\w-]{10,}\.[\w-]{10,}\.[\w-]{10,}$`)

// Read returns the token in a text. White space around it is ignored.
func Read(in io.Reader) (string, error) {
	data, err := io.ReadAll(io.LimitReader(in, maxBytes+1))
	switch token := strings.TrimSpace(string(data)); {
	case err != nil:
		return "", err
	case len(data) > maxBytes:
		return "", fmt.Errorf("it is larger than %d KiB: have the provider put fewer claims into the token", maxBytes>>10)
	case token == "":
		return "", errors.New("it is empty: check the step that requests the token")
	case !compactJWT.MatchString(token): // it may be another secret, which must not be sent
		return "", errors.New("it is not an ID token: give only the token, on one line, as three parts with dots between them")
	default:
		return token, nil
	}
}

// FromGitHub requests a token for an audience, with the URL and the bearer token that GitHub Actions or Forgejo Actions
// gives to a job. It retries for a few seconds while the endpoint is unavailable.
func FromGitHub(ctx context.Context, client *http.Client, url, bearer, audience string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	query := req.URL.Query()
	query.Set("audience", audience)
	req.URL.RawQuery = query.Encode()
	req.Header.Set("Authorization", "Bearer "+bearer)
	delay := backoff.New(backoff.Policy{First: time.Second, Max: 4 * time.Second, Jitter: 0.5})
	for attempt := 1; ; attempt++ {
		token, isTemporary, err := requestToken(client, req)
		if !isTemporary || attempt == maxAttempts || delay.Wait(ctx) != nil {
			return token, err
		}
	}
}

func requestToken(client *http.Client, req *http.Request) (token string, isTemporary bool, _ error) {
	resp, err := client.Do(req)
	if err != nil {
		return "", true, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	switch status := resp.StatusCode; {
	case status >= http.StatusInternalServerError, status == http.StatusTooManyRequests:
		return "", true, fmt.Errorf("status %d: its token service is unavailable: run the job again later", status)
	case status != http.StatusOK:
		return "", false, fmt.Errorf("status %d: check that the job has the permission `id-token: write`, and run it again", status)
	}
	var body struct{ Value string }
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return "", false, fmt.Errorf("read the response: %w", err)
	}
	token, err = Read(strings.NewReader(body.Value))
	return token, false, err
}
