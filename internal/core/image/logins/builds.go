package logins

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// hubHost is the host of Hub in the configuration of Docker's client.
const hubHost = "index.docker.io"

// OfService returns the result of For in each registry for which a service has credentials.
func OfService(s *store.Snapshot, service string) (list []*skepv1.RegistryLogin) {
	for _, l := range records().List(s, "") {
		if used := For(s, l.GetRegistry()+"/image", service); key(used.GetRegistry(), used.GetStack()) == key(l.GetRegistry(), l.GetStack()) {
			list = append(list, l)
		}
	}
	return list
}

// AddToConfig adds logins to a value of X-Registry-Config, for the registries that it has no credentials for. It returns a
// malformed value as it is, for the builder to reject.
func AddToConfig(header string, stored []*skepv1.RegistryLogin) string {
	var given map[string]registry.AuthConfig
	if len(stored) == 0 || header != "" && json.Unmarshal(unwrap(header), &given) != nil {
		return header
	}
	all := map[string]registry.AuthConfig{}
	for _, l := range stored {
		address := l.GetRegistry()
		if address == Hub {
			address = hubHost
		}
		all[address] = registry.AuthConfig{Username: l.GetUsername(), Password: l.GetPassword(), ServerAddress: address}
	}
	for _, address := range slices.Sorted(maps.Keys(given)) {
		if own := given[address]; own.Password+own.Auth+own.IdentityToken+own.RegistryToken != "" {
			all[hostOf(address)] = own
		}
	}
	data, _ := json.Marshal(all) //nolint:gosec // of strings, and only for the builder
	return base64.URLEncoding.EncodeToString(data)
}

// hostOf returns the host of a registry's address, which may have a scheme and a path.
func hostOf(address string) string {
	host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(address, "https://"), "http://"), "/")
	return host
}
