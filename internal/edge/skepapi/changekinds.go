package skepapi

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/kinds"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// putGit is the route that connects a stack to a branch.
const putGit = "POST /skep/v1/git"

// WrittenKinds returns the kind of record that a route changes, by the route's pattern. It has every write that an
// operator may call, and the writes of admins to records of a team. Routes that change no record of their own have "".
func WrittenKinds() map[string]string {
	written := map[string]string{}
	// Each line has a method and paths. A path without a leading slash is below /skep/v1.
	add := func(kind string, lines ...string) {
		for _, line := range lines {
			method, paths, _ := strings.Cut(line, " ")
			for path := range strings.FieldsSeq(paths) {
				if !strings.HasPrefix(path, "/") {
					path = "/skep/v1/" + path
				}
				written[method+" "+path] = kind
			}
		}
	}
	add(model.Services.String(), "POST /services/create /services/{id}/update services/{id}/refresh services/{id}/commands",
		"DELETE /services/{id}")
	add(model.Secrets.String(), "POST /secrets/create /secrets/{id}/update secrets/{id}/rotate secrets/{id}/rollback", "DELETE /secrets/{id}")
	add(model.Configs.String(), "POST /configs/create /configs/{id}/update", "DELETE /configs/{id}")
	add(model.Networks.String(), "POST /networks/create /networks/prune /networks/{id...}/connect /networks/{id...}/disconnect",
		"DELETE /networks/{id...}")
	add(model.Volumes.String(), "POST /volumes/create", "PUT /volumes/{name...}", "DELETE /volumes/{name...}")
	add(model.Tasks.String(), "POST rebalance")
	add(model.RevisionKind, "POST services/{id}/return")
	add(model.RolloutKind, "POST services/{id}/pause services/{id}/resume services/{id}/promote")
	add(model.JobKind, "POST services/{id}/runs services/{id}/runs/cancel")
	add(model.StackKind, "POST stacks/{name}/return")
	add(model.StackKind, "POST volumes/stack/backup volumes/stack/restore volumes/stack/move volumes/stack/revert") // they name a stack
	add(model.DeploymentKind, "DELETE stacks/{name}/deployment")
	add(model.VariablesKind, "POST variables/{name}", "DELETE stacks/{name}/contents")
	add(model.GitKind, putGit, "POST git/{name}/control git/{name}/rotate", "DELETE git/{name}")
	add(model.MaintenanceKind, "POST stacks/{name}/maintenance")
	add(model.LimitKind, "POST limits", "DELETE limits/{name}")
	add(model.VolumeKind, "POST volumes/remove volumes/archive")
	add(model.VolumeIndexKind, "POST volumes/assign volumes/release volumes/dismiss")
	add(model.TransferKind, "POST volumes/move volumes/revert volumes/restore volumes/cancel")
	add(model.StandbyKind, "POST volumes/failover volumes/standby/recover volumes/standby/remove")
	add(model.BackupKind, "POST volumes/backup volumes/backup/cancel")
	add(model.ProjectVolumeKind, "POST project-volumes/{name}")
	add(model.ImportedProjectKind, "POST imported-projects/{name}")
	add(model.StackCopyKind, "POST stack-copies/{name}")
	add(model.NetPolicyKind, "POST networks/policies")
	add(model.HTTPSCertificateKind, "POST https/renew")
	add(model.UserKind, "POST whoami/renew")
	add("",
		"POST stacks/{name}/deployment", // it has a record for each service that it changes
		"POST git/{name}/status",        // the job's reports
		"POST plan secrets/{id}/plan nodes/{id}/plan host-paths/find volumes/listing volumes/dump networks/check /auth /build")
	return written
}

// seenBy reports whether a viewer or an operator may see a record: a completed change to a kind that is listed, or
// an entry into a task, within the scope if there is one. written is the result of WrittenKinds.
func seenBy(scope users.Scope, written map[string]string, c client.Change) bool {
	if c.Service != "" && isEntry(c.What) {
		return scope.Holds(c.Service) // whatever its outcome, or a refused one would seem to be in progress
	}
	k, completed := kinds.Named(written[c.What]), c.Outcome == audit.Done && !c.DryRun
	return completed && c.Object != "" && k.Changes == kinds.Listed && k.HeldBy(scope, cmp.Or(c.Name, c.Object))
}

// isEntry reports whether a route enters a container.
func isEntry(what string) bool {
	_, action, ok := strings.Cut(what, " /containers/{name...}/")
	return ok && slices.Contains([]string{"exec", "debug", "attach", "attach/ws", "forward", "archive"}, action)
}

// limited returns a record without what only admins and auditors may see.
func limited(r audit.Record) audit.Record {
	r.From = ""
	if r.What == putGit {
		r.Change = ""
	}
	if isEntry(r.What) { // a command may hold a password
		r.Change, r.Reason = "", ""
	}
	return r
}

// withoutToken hides the token that version 1.0.0 has recorded if it was the user name of a git URL.
func withoutToken(r audit.Record) audit.Record {
	if r.What == putGit {
		r.Object, r.Change, r.Reason = gitsource.HideUsers(r.Object), gitsource.HideUsers(r.Change), gitsource.HideUsers(r.Reason)
	}
	return r
}
