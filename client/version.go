package client

import (
	"net/http"
	"path"
	"slices"
)

// This file keeps a client and a swarm of different releases from changing things together.

const (
	// VersionedPrefix replaces /skep/v1 in the requests that need a daemon of this release. An older one has no such path.
	VersionedPrefix = "/skep/v1.3"
	// UserAgent is sent with every request, and by skep also to Docker's API.
	UserAgent = "skep-client/1.3"
)

// WorksDuringUpgrade reports whether a swarm serves a request before its state has been migrated to this release: reading,
// signing in, reporting why a deployment waits, backing up and restoring the state, and repairing nodes.
// endpoint is the path below /skep/v1.
func WorksDuringUpgrade(method, endpoint string) bool {
	if method == http.MethodGet {
		return true
	}
	patterns := []string{
		"/nodes/*/plan", "/secrets/*/plan", "/policy/plan", "/host-paths/find", "/volumes/listing", "/volumes/dump",
		"/login", "/whoami/renew",
		"/git/*/status", "/stacks/*/summaries/*",
		"/backup", "/backup/local", "/backup/targets", "/restore", "/recovery", "/recovery/*",
		"/find-manager", "/firewall", "/networks/check",
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, endpoint) // the patterns are valid
		return matches
	})
}

// prefixOf returns what precedes the path of a request.
func (c *Client) prefixOf(r request) string {
	// An older daemon would ignore these parameters, and its response would look like the right one.
	hasNewParameter := r.query.Has("withhttps") || r.path == "/changes" && (r.query.Has("since") || r.query.Has("stack"))
	if c.checksVersion && (hasNewParameter || !WorksDuringUpgrade(r.method, r.path)) {
		return VersionedPrefix
	}
	return prefix
}
