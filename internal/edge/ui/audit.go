package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/planfmt"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// maxAuditEntries bounds the page of changes.
const maxAuditEntries = 200

// oneCall is the maximum time between a call's audit record and the revision that it created, which are
// written by different hosts.
const oneCall = 5 * time.Second

// auditEntry is an audit entry: an operation that was performed, failed or was denied.
type auditEntry struct {
	At        time.Time
	Who, From string
	// Text describes the operation on Object, a service's name if Service is set. What lists the changed settings.
	Text, Object string
	Service      bool
	What         []string
	// Failed is the outcome and reason if the operation did not succeed.
	Failed string
	// Node is the manager that was asked.
	Node string
}

// auditEntries holds the newest entries from the audit logs of all managers and the history of services.
type auditEntries struct {
	List   []auditEntry
	Silent []audit.Silent
	Error  string
}

func (v *pageState) auditEntries() auditEntries {
	var logs audit.Changes
	var out auditEntries
	if err := v.get(fmt.Sprintf("/skep/v1/changes?tail=%d", maxAuditEntries), &logs); err != nil {
		out.Error = "The audit logs cannot be read: " + plain(err)
	}
	out.Silent = logs.Silent
	revisions := v.events()
	for _, c := range logs.Records {
		if c.Who == "daemon" || c.Outcome == audit.Begun {
			continue
		}
		d := auditEntry{At: c.Time, Who: planfmt.Person(c.Who), From: c.From, Text: inWords(c.What), Object: cmp.Or(c.Name, c.Object), Node: c.Node}
		if c.Outcome != audit.Done {
			d.Failed = strings.TrimSuffix(c.Outcome+": "+c.Reason, ": ")
		}
		d.Service = strings.Contains(c.What, "/services/") && v.s.IDByName(model.Services, d.Object) != ""
		if i := slices.IndexFunc(revisions, func(e event) bool {
			return d.Service && d.Failed == "" && e.Service == d.Object && e.At.Sub(d.At).Abs() < oneCall
		}); i >= 0 {
			d.What = revisions[i].What
			revisions = slices.Delete(revisions, i, i+1)
		}
		out.List = append(out.List, d)
	}
	for _, e := range revisions { // older than the audit logs, or from an unresponsive manager
		out.List = append(out.List, auditEntry{At: e.At, Who: e.Who, Text: "changed service", Object: e.Service, Service: true, What: e.What})
	}
	slices.SortStableFunc(out.List, func(a, b auditEntry) int { return b.At.Compare(a.At) })
	out.List = out.List[:min(len(out.List), maxAuditEntries)]
	return out
}

// words maps API routes to descriptions. The object's name follows the description.
const words = `
POST /services/create = made service
POST /services/{id}/update = changed service
DELETE /services/{id} = removed service
POST /skep/v1/services/{id}/refresh = refreshed the registry credentials of service
POST /skep/v1/services/{id}/return = brought an earlier revision back of service
POST /secrets/create = made secret
POST /secrets/{id}/update = changed the labels of secret
DELETE /secrets/{id} = removed secret
POST /skep/v1/secrets/{id}/rotate = gave a new value to secret
POST /skep/v1/secrets/{id}/rollback = gave the former value back to secret
POST /configs/create = made config
POST /configs/{id}/update = changed the labels of config
DELETE /configs/{id} = removed config
POST /networks/create = made network
DELETE /networks/{id...} = removed network
POST /networks/prune = removed unused networks
POST /nodes/{id}/update = changed node
DELETE /nodes/{id} = removed node
POST /swarm/init = made the swarm
POST /swarm/join = joined a node
POST /swarm/leave = had a node leave
POST /swarm/update = changed the settings of the swarm
POST /swarm/unlock = unlocked a manager
GET /swarm/unlockkey = read the unlock key
POST /skep/v1/tokens = made a join token
DELETE /skep/v1/tokens/{id} = revoked join token
POST /skep/v1/users = gave access to
POST /skep/v1/users/{name} = changed what may be done by
POST /skep/v1/users/{name}/renew = made a new file for
DELETE /skep/v1/users/{name} = took access from
GET /skep/v1/users = listed the users
open link = opened the link of
POST /skep/v1/backup = made a backup
POST /containers/create = made container
POST /containers/{name...}/start = started container
POST /containers/{name...}/stop = stopped container
POST /containers/{name...}/exec = prepared a command in container
POST /exec/{id}/start = ran command
DELETE /containers/{name...} = removed container
POST /images/load = loaded images
POST /images/create = pulled image
DELETE /images/{name...} = removed image
`

// inWords returns the description of a route, or the route itself if it has none.
func inWords(what string) string {
	for line := range strings.Lines(words) {
		if call, text, ok := strings.Cut(strings.TrimSpace(line), " = "); ok && call == what {
			return text
		}
	}
	return what
}
