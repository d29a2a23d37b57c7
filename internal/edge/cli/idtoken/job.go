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
)

// maxBytes is the size of the largest token that fits into a request to sign in.
const maxBytes = 30 << 10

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

// FromGitHub requests a token for an audience, with the URL and the bearer token that GitHub Actions gives to a job.
func FromGitHub(ctx context.Context, client *http.Client, url, bearer, audience string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	query := req.URL.Query()
	query.Set("audience", audience)
	req.URL.RawQuery = query.Encode()
	req.Header.Set("Authorization", "Bearer "+bearer)
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %d: check that the job has the permission `id-token: write`, and run it again", resp.StatusCode)
	}
	var body struct{ Value string }
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return "", fmt.Errorf("read the response: %w", err)
	}
	return Read(strings.NewReader(body.Value))
}
