// Package deployments defines the records of the deployments that the leader runs, and how writes to services change
// them. A stack has at most one record, which exists while its deployment runs and after it has failed.
//
// The package has no state. Running a deployment is left to edge/deployer.
package deployments

import (
	"time"

	"github.com/skep-dev/skep/internal/core/store"
)

// Status describes a running or failed deployment.
type Status struct {
	// Who is the user who started it, as in the audit log.
	Stack, Who string
	Started    time.Time
	// Waiting is the progress of the service that it waits for, if any.
	Waiting string
	// Remaining are the names of the services that it has not deployed.
	Remaining []string
	// Error says why it failed, and Ended when. Both are zero while it runs.
	Error string
	Ended time.Time
}

// Of returns the deployment of a stack, or nil if it has none or is outside the snapshot's scope.
func Of(s *store.Snapshot, stack string) *Status {
	for _, d := range All(s) {
		if d.Stack == stack {
			return d
		}
	}
	return nil
}

// All returns the deployments in the snapshot's scope, ordered by stack. No manager stores any yet.
func All(*store.Snapshot) []*Status { return nil }
