package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/url"
	"strings"

	"github.com/docker/cli/cli/config/types"
	"github.com/moby/buildkit/session/auth/authprovider"
)

// credentials are those of a client, by the address of a registry as its configuration has it.
type credentials map[string]types.AuthConfig

// parseCredentials reads the header X-Registry-Config: JSON in base64, with either alphabet.
func parseCredentials(header string) (credentials, error) {
	text := strings.TrimRight(strings.NewReplacer("-", "+", "_", "/").Replace(header), "=")
	data, err := base64.RawStdEncoding.DecodeString(text)
	c := credentials{}
	if err == nil && len(data) > 0 {
		err = json.Unmarshal(data, &c)
	}
	if err != nil { // not wrapped: its text may contain parts of a password
		return nil, badRequest("the X-Registry-Config header is not base64-encoded JSON")
	}
	return c, nil
}

// find returns the credentials for a registry, none if the client has sent none.
func (c credentials) find(_ context.Context, host string, _ []string, _ authprovider.ExpireCachedAuthCheck) (types.AuthConfig, error) {
	if host == authprovider.DockerHubRegistryHost {
		host = registryHost(authprovider.DockerHubConfigfileKey)
	}
	for address, config := range c {
		if registryHost(address) == host {
			return config, nil
		}
	}
	return types.AuthConfig{}, nil
}

// registryHost returns the host of an address, which old configurations have with scheme and path.
func registryHost(address string) string {
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		return u.Host
	}
	host, _, _ := strings.Cut(address, "/")
	return host
}

// secretsHeader has the secrets of a build, as a JSON object of values in base64 by ID.
// Skep's package buildsecrets sets it.
const secretsHeader = "Skep-Build-Secrets" //nolint:gosec // the name of a header

func parseSecrets(header string) (secrets map[string][]byte, _ error) {
	if header != "" && json.Unmarshal([]byte(header), &secrets) != nil { // its error may quote a value
		return nil, badRequest("the %s header is not a JSON object of base64-encoded values", secretsHeader)
	}
	return secrets, nil
}
