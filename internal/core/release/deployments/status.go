// Package deployments defines the records of the deployments that the leader runs, and how writes to services change
// them. A stack has at most one record, which exists while its deployment runs and after it has failed. The results of its
// last deployments are kept for a while. A summary covers the whole of a deployment, from before its build until the
// verdict on its rollouts, and outlives that record.
//
// The package has no state. core/release/deployplan decides the steps of a deployment, and control/deployer takes them.
package deployments

import (
	"io"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// Max bounds the running and failed deployments of a swarm.
	Max = 100
	// MaxServices bounds the services of one deployment.
	MaxServices = 1000
	// MaxBytes bounds their definitions together.
	MaxBytes = 3 << 20
	// MaxMessage is the number of characters that the message of a deployment may have.
	MaxMessage = 200
)

// The phases of a deployment. The .proto file describes them.
const (
	BackingUp   = skepv1.Deployment_PHASE_BACKING_UP
	Updating    = skepv1.Deployment_PHASE_UPDATING
	Awaiting    = skepv1.Deployment_PHASE_AWAITING
	RollingBack = skepv1.Deployment_PHASE_ROLLING_BACK
	Ended       = skepv1.Deployment_PHASE_ENDED
)

// CheckSize refuses a stack with too many services, or whose specs take too many bytes.
func CheckSize(stack string, services, bytes int) error {
	if services > MaxServices || bytes > MaxBytes {
		return model.Invalidf("stack %s has %d services with %d KiB of settings, and a deployment can have %d with %d KiB: "+
			"deploy some at a time with --service, or move large values into configs", stack, services, bytes>>10, MaxServices, MaxBytes>>10)
	}
	return nil
}

// CheckMessage validates the message of a deployment.
func CheckMessage(text string) error {
	if !utf8.ValidString(text) || utf8.RuneCountInString(text) > MaxMessage || strings.ContainsFunc(text, unicode.IsControl) {
		return model.Invalidf("the message of a deployment must be one line of at most %d characters", MaxMessage)
	}
	return nil
}

// Records declares the deployments, by stack.
func Records() store.Collection[*skepv1.Deployment] {
	return store.Collection[*skepv1.Deployment]{Kind: model.DeploymentKind, Description: "a running or failed deployment of a stack"}
}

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
	// NodeOutOfMemory is set if it has failed because a node ran out of memory.
	NodeOutOfMemory bool
}

// Of returns the deployment of a stack, or nil if it has none or is outside the snapshot's scope.
func Of(s *store.Snapshot, stack string) *Status {
	d := Records().Get(s, stack)
	if d == nil {
		return nil
	}
	return statusOf(d)
}

// All returns the deployments in the snapshot's scope, ordered by stack.
func All(s *store.Snapshot) []*Status {
	var list []*Status
	for _, d := range Records().List(s, "") {
		list = append(list, statusOf(d))
	}
	return list
}

// MakeRoom lets a swarm store a deployment of a stack. If it has Max, it dismisses the one that has failed first.
func MakeRoom(tx *store.Tx, random io.Reader, stack string) error {
	s := tx.Snapshot()
	all := slices.Collect(s.Below(model.DeploymentKind))
	if len(all) < Max || Records().Resource(s, stack) != nil {
		return nil
	}
	slices.SortFunc(all, olderFirst)
	for _, r := range all {
		if d := Records().Decode(r); d.GetEnded() != nil {
			return Cancel(tx, random, d, nil)
		}
	}
	return model.Errorf(model.Precondition, "stack %s: the swarm already runs %d deployments: try again when one has ended", stack, Max)
}

// Images returns the images of the running deployments.
func Images(s *store.Snapshot) (list []string) {
	for _, d := range Records().List(s, "") {
		for _, service := range d.GetServices() {
			list = append(list, service.GetImages()...)
		}
	}
	return list
}

func statusOf(d *skepv1.Deployment) *Status {
	status := &Status{
		Stack: d.GetStack(), Who: d.GetPerson().GetWho(), Started: d.GetStarted().AsTime(), Waiting: d.GetWaiting(), Error: d.GetError(),
	}
	status.NodeOutOfMemory = slices.ContainsFunc(d.GetFailures(), (*Failure).GetNodeOutOfMemory)
	if d.GetEnded() != nil {
		status.Ended = d.GetEnded().AsTime()
	}
	for _, service := range d.GetServices() {
		if service.GetServiceId() == "" {
			status.Remaining = append(status.Remaining, service.GetName())
		}
	}
	return status
}
