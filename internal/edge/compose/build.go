package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/phrase"
)

// Build describes how to build the image of a service.
type Build struct {
	// Needed is set if the service names no image, so that there is nothing to pull, or has `pull_policy: build`.
	Needed bool
	// Context is an absolute path, or the URL of a Git repository or an archive.
	Context string
	// Dockerfile is relative to Context, or absolute. Inline is its content, if the compose file embeds it.
	Dockerfile, Inline string

	Target, Network, Platform string
	Args                      map[string]*string
	Labels                    map[string]string
	Tags, CacheFrom, Hosts    []string
	Ulimits                   []*container.Ulimit
	ShmSize                   int64
	NoCache, Pull             bool
	// Secrets are the values of the build's secrets, by ID. SecretFault says why one has none, which only fails a build.
	Secrets     map[string][]byte `json:"-"`
	SecretFault string            `json:",omitempty"`
	// Unsupported are the keys that need Buildx.
	Unsupported []string
}

// builtImage returns the name that Docker Compose gives the image of a service.
func builtImage(stack, service string) string { return strings.ToLower(stack + "-" + service) }

// buildOf converts the build key. It returns nil if there is none.
func buildOf(p *types.Project, c types.ServiceConfig) *Build {
	b := c.Build
	if b == nil {
		return nil
	}
	out := &Build{
		Needed:  c.Image == "" || c.PullPolicy == types.PullPolicyBuild,
		Context: b.Context, Dockerfile: cmp.Or(b.Dockerfile, "Dockerfile"), Inline: b.DockerfileInline,
		Target: b.Target, Network: b.Network, Platform: c.Platform, Args: b.Args, Labels: b.Labels, Tags: b.Tags, CacheFrom: b.CacheFrom,
		Hosts: b.ExtraHosts.AsList(":"), Ulimits: ulimits(b.Ulimits), ShmSize: int64(b.ShmSize), NoCache: b.NoCache, Pull: b.Pull,
	}
	if len(b.Platforms) == 1 {
		out.Platform = b.Platforms[0]
	}
	out.Secrets, out.SecretFault = buildSecrets(p, b)
	asked := func(attestation string) bool { return attestation != "" && attestation != "false" }
	given := map[string]bool{
		"additional_contexts": len(b.AdditionalContexts) > 0, "cache_to": len(b.CacheTo) > 0, "entitlements": len(b.Entitlements) > 0,
		"no_cache_filter": len(b.NoCacheFilter) > 0, "platforms": len(b.Platforms) > 1, "privileged": b.Privileged,
		"provenance": asked(b.Provenance), "sbom": asked(b.SBOM), "ssh": len(b.SSH) > 0,
	}
	out.Unsupported = orNil(slices.DeleteFunc(slices.Sorted(maps.Keys(given)), func(key string) bool { return !given[key] }))
	return out
}

// noteUnbuilt adds a note about the services that have both an image and a build key.
func (s *Stack) noteUnbuilt() {
	var paths []string
	for _, one := range s.Services {
		if one.Build != nil && !one.Build.Needed {
			paths = append(paths, "services."+one.Key+".build")
		}
	}
	if len(paths) > 0 {
		s.Notes = append(s.Notes, phrase.First(maxListed, paths)+": not built, because the service names an image: add --build to build it")
	}
}
