package skepapi

import (
	"net/http"
	"strings"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/upgrade"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// This file refuses the requests for which the swarm or the client is too old.

const prefix = "/skep/v1"

// checkingVersions returns the handler of an endpoint behind the checks that apply to it.
func (a *API) checkingVersions(e Endpoint) httpapi.Handler {
	method, path, _ := strings.Cut(e.Pattern, " ")
	if client.WorksDuringUpgrade(method, strings.TrimPrefix(path, prefix)) {
		return e.Handler
	}
	return func(w http.ResponseWriter, r *http.Request) error {
		if cursor, err := a.Manager.Follow(); err == nil { // otherwise this node has no state of the swarm
			if err := upgrade.Refusal(cursor.Snapshot()); err != nil {
				return err
			}
		}
		if e.Deploys && a.OlderClients.Sent(r) {
			return httpapi.Errorf(http.StatusUpgradeRequired, "this client is older than the swarm, and lacks its checks for deployments "+
				"and rollbacks: upgrade it to Skep %s or later. For a git stack, upgrade the node of its job", feature.NewestVersion)
		}
		return e.Handler(w, r)
	}
}

// WithoutVersion removes the release from the path of a request that names this one.
func WithoutVersion(r *http.Request) *http.Request {
	endpoint, found := strings.CutPrefix(r.URL.Path, client.VersionedPrefix+"/")
	if !found {
		return r
	}
	r = r.Clone(r.Context())
	r.URL.Path, r.URL.RawPath = prefix+"/"+endpoint, ""
	return r
}
